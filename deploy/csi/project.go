package main

import (
	"context"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A project is a set of volume names. So the driver puts a claim into a project by the name that it gives the volume:
// the pattern shop-* yields shop-csi-NAME.

const (
	// projectKey names the storage class's parameter for the project.
	projectKey = "project"
	// namespaceVariable stands for the claim's namespace in that parameter, as it does in the parameters of the sidecars.
	namespaceVariable = "${pvc.namespace}"
	// projectPrefixMax leaves room in a volume's name for the hash that the function fit may need.
	projectPrefixMax = nameMax - len(ownPrefix) - len(client.PartialSuffix) - digestLength - 1
)

// nameInProject returns the name of the volume for a CSI name. project may be "". A project that does not exist is an
// error, because the volume would escape all quotas.
func (c cluster) nameInProject(ctx context.Context, project, namespace, name string) (string, error) {
	if project == "" {
		return volumeName(name), nil
	}
	if namespace == "" && strings.Contains(project, namespaceVariable) {
		return "", invalid("parameter project has %s, but the request names no namespace; run the provisioner with --extra-create-metadata", namespaceVariable)
	}
	project = strings.ReplaceAll(project, namespaceVariable, namespace)
	p, err := c.admin.Project(ctx, project)
	switch {
	case client.CauseOf(err) == client.CauseNotFound:
		return "", invalid("there is no project %s; have an admin type: %v", project, finding.Run("project create", project, "--volumes", project+"-*"))
	case err != nil:
		return "", rpcError(err, codes.Unavailable)
	case p.Incomplete != "":
		return "", status.Errorf(codes.Unavailable, "project %s cannot be read: %s", project, p.Incomplete)
	}
	return chooseName(&p, name)
}

// chooseName returns the name that the first suitable pattern of p gives. It prefers the name that an earlier attempt
// has used, because the patterns may have changed since.
func chooseName(p *client.ProjectDetail, name string) (string, error) {
	for _, v := range p.Volumes {
		used := strings.TrimSuffix(v.Name, client.PartialSuffix)
		for i := range min(len(used), projectPrefixMax+1) {
			if strings.HasPrefix(used[i:], ownPrefix) && used == prefixedName(used[:i], name) {
				return used, nil
			}
		}
	}
	for _, pattern := range p.Patterns {
		prefix, open := strings.CutSuffix(pattern, "*")
		switch {
		case !open || strings.ContainsAny(prefix, "*?") || len(prefix) > projectPrefixMax:
		case strings.HasPrefix(volumeName(name), prefix):
			return volumeName(name), nil
		default:
			return prefixedName(prefix, name), nil
		}
	}
	return "", invalid("project %s needs a pattern of at most %d plain characters and a final *, such as shop-*; see `%v`", p.Name, projectPrefixMax, finding.Run("project show", p.Name))
}

// checkAdminHolds refuses to delete the snapshots of a project's volume if an admin holds one. The servers would allow
// that, because the driver is an admin, but it acts for a team.
func checkAdminHolds(v *client.ClusterVolume, list ...client.Snapshot) error {
	i := slices.IndexFunc(list, func(b client.Snapshot) bool { return b.AdminHeld })
	if i < 0 || v.Project == "" {
		return nil
	}
	return status.Errorf(codes.FailedPrecondition, "an admin holds snapshot %s of %s; have an admin type: %v", list[i].Name, v.Name, finding.Run("snapshot release", v.Name+"@"+list[i].Name))
}
