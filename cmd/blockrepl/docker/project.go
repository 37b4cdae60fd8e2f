package docker

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// On a team's host the plugin has only an operator's rights, so every name that it uses must belong to the team's project.

// projectOf returns the project to which a volume of that name belongs, or nil.
func projectOf(volume string, projects []client.Project) *client.Project {
	for i := range projects {
		if access.Patterns(projects[i].Patterns).Owns(volume) {
			return &projects[i]
		}
	}
	return nil
}

// scratchName returns the name under which the host with that id formats the Docker volume name. If the volume will
// belong to a project, the scratch name begins like the final name, so that the same pattern matches both. Its suffix
// then keeps the plugins from listing it.
func scratchName(hostID, name string, projects []client.Project) string {
	plain := "docker-" + hostID + "." + name
	sum := sha256.Sum256([]byte(plain)) // tells the hosts apart, and also two names that are cut to the same length
	suffix := fmt.Sprintf(".%x%s", sum[:idLength/2], client.PartialSuffix)
	inProject := Prefix + name[:min(len(name), volumeNameMax-len(Prefix)-len(suffix))] + suffix
	if project := projectOf(Prefix+name, projects); project != nil && project == projectOf(inProject, projects) {
		return inProject
	}
	return plain
}

// explainName rewords the server's refusal of a scratch name, which the user has never seen. It returns any other error
// as it is.
func explainName(err error, name string, projects []client.Project) error {
	if e, ok := errors.AsType[*client.CommandError](err); !ok || e.LacksRight != string(access.Create) || len(projects) == 0 {
		return err
	}
	if project := projectOf(Prefix+name, projects); project != nil {
		return fmt.Errorf("the plugin formats a new volume under a longer name, which project %s does not include; ask an admin of the cluster to add the pattern %s.* to the project",
			project.Name, Prefix+name)
	}
	var own []string
	for _, project := range projects {
		own = append(own, fmt.Sprintf("project %s (%s)", project.Name, strings.Join(project.Patterns, ",")))
	}
	return fmt.Errorf("this host lacks the right %q for the volume %s, because that name is outside %s; choose a name that matches a pattern after %q, or ask an admin of the cluster to add a pattern such as %s%s-*",
		access.Create, Prefix+name, strings.Join(own, " and "), Prefix, Prefix, projects[0].Name)
}
