package share

import (
	"cmp"
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
)

// sharePath is the path of a share as a resource.
const sharePath = "/v1/volumes/{name}/share"

// resourceRoutes returns the changes of the resource. Their calls look the volume up.
func (s *service) resourceRoutes() []operation.Route {
	noMajority := operation.Parameter{Name: "no_majority", Type: operation.Flag, Summary: "Proceed without a majority of the servers."}
	return []operation.Route{{
		Name:    "share create",
		Pattern: "PUT " + sharePath, Action: access.Share, Changes: true, Adapter: true, Secret: true, Lookup: operation.NoLookup,
		Summary: "Export a volume by NFS, iSCSI or NVMe/TCP. A share with an address needs the right manage-shares.",
		Query: []operation.Parameter{operation.DryRun, noMajority,
			{Name: "clients_stopped", Type: operation.Flag, Summary: "The clients of the earlier share with this serial or target have unmounted it."},
			{Name: "no_wait", Type: operation.Flag, Summary: "Answer once the share is stored. Otherwise it is removed again unless a gateway serves it within a minute."}},
		Handler: operation.Resource(putShare),
	}, {
		Name:    "share set",
		Pattern: "PATCH " + sharePath, Action: access.Share, Changes: true, Adapter: true, Secret: true, Lookup: operation.NoLookup,
		Summary: "Change who may use a share. A share with an address needs the right manage-shares.",
		Query:   []operation.Parameter{operation.DryRun, noMajority},
		Handler: operation.Resource(patchShare),
	}, {
		Name:    "share remove",
		Pattern: "DELETE " + sharePath, Action: access.Share, Changes: true, Adapter: true, Lookup: operation.NoLookup,
		Summary: "Remove a share, but not its volume. A share with an address needs the right manage-shares.",
		Query: []operation.Parameter{operation.DryRun, noMajority,
			{Name: "disconnect", Type: operation.Flag, Summary: "Proceed although clients use the share, or may wait for it."}},
		Handler: operation.Resource(deleteShare),
	}}
}

func putShare(ctx context.Context, in *operation.Input, q client.ShareSettings) (r client.ShareReport, err error) {
	name := in.Target.Name
	if differs(q.Volume, name) {
		return r, fmt.Errorf("%w: the body names volume %.80q, and the path %.80q", server.ErrBadRequest, q.Volume, name)
	}
	create := client.CreateShareRequest{
		ShareSpec: client.ShareSpec{
			Kind: q.Kind, Address: q.Address, Port: q.Port, FileSystem: q.FileSystem, Encrypted: *cmp.Or(q.Encrypted, new(false)), BlockSize: q.BlockSize,
			Allow: q.Allow, RootSquash: *cmp.Or(q.RootSquash, new(false)), Initiators: q.Initiators, LeaseSeconds: *cmp.Or(q.LeaseSeconds, new(0)),
			Rules: q.Rules, LookUpGroups: *cmp.Or(q.LookUpGroups, new(false)),
		},
		Secret: *cmp.Or(q.Secret, new(client.ShareSecret)), Serial: q.Serial, Target: q.Target,
		NoWait: in.Flag("no_wait"), ClientsStopped: in.Flag("clients_stopped"), NoMajority: in.Flag("no_majority"), DryRun: true,
	}
	// Begin with a dry run, because the operation accepts a repetition, and the audit trail would list that as done.
	r, err = callerOf(in).CreateShare(ctx, name, create)
	if err == nil && !r.Already && !in.Flag("dry_run") {
		create.DryRun = false
		r, err = callerOf(in).CreateShare(ctx, name, create)
	}
	if err == nil && r.Already {
		err = fault.Because(client.CauseExists, fmt.Errorf("%w: volume %s has this share already", replica.ErrRefused, r.Volume))
	}
	return r, err
}

func patchShare(ctx context.Context, in *operation.Input, q client.ShareSettings) (r client.ShareReport, err error) {
	c := callerOf(in)
	was, err := c.Share(ctx, in.Target.Name)
	if err != nil {
		return r, err
	}
	if field := changedFixedField(&was.Share, &q); field != "" {
		return r, fmt.Errorf("%w: the field %s of a share cannot change; remove the share, and create it again", server.ErrBadRequest, field)
	}
	if err := c.id.UnmarshalText([]byte(was.VolumeID)); err != nil { // the name may pass to another volume meanwhile
		return r, err
	}
	set := client.SetShareRequest{RootSquash: q.RootSquash, LookUpGroups: q.LookUpGroups, LeaseSeconds: q.LeaseSeconds, Secret: q.Secret, NoMajority: in.Flag("no_majority"), DryRun: in.Flag("dry_run")}
	if q.Allow != nil {
		set.Allow = &q.Allow
	}
	if q.Rules != nil {
		set.Rules = &q.Rules
	}
	if q.Initiators != nil {
		set.Initiators = &q.Initiators
	}
	return c.SetShare(ctx, in.Target.Name, set)
}

// changedFixedField returns the name of a fixed field to which q gives another value, or "".
func changedFixedField(was *client.Share, q *client.ShareSettings) string {
	fileSystem, blockSize := "", cmp.Or(was.BlockSize, 512)
	if was.Kind == client.ShareNFS {
		fileSystem, blockSize = cmp.Or(was.FileSystem, "ext4"), 0
	}
	switch {
	case differs(q.Volume, was.Volume):
		return "volume"
	case differs(q.Kind, was.Kind):
		return "kind"
	case differs(q.Address, was.Address):
		return "address"
	case differs(q.Port, was.Port) && (q.Port != client.AnySharePort || was.Port == 0):
		return "port"
	case differs(q.FileSystem, fileSystem):
		return "file_system"
	case q.Encrypted != nil && *q.Encrypted != was.Encrypted:
		return "encrypted"
	case differs(q.BlockSize, blockSize):
		return "block_size"
	case differs(q.Serial, was.Serial):
		return "serial"
	case differs(sharespec.NormalizeName(was.Kind, q.Target), was.Target):
		return "target"
	}
	return ""
}

// differs reports whether a value is given, and is not the present one.
func differs[T comparable](given, present T) bool { return cmp.Or(given, present) != present }

func deleteShare(ctx context.Context, in *operation.Input, _ operation.None) (client.ShareReport, error) {
	return callerOf(in).RemoveShare(ctx, in.Target.Name,
		client.RemoveShareRequest{Disconnect: in.Flag("disconnect"), NoMajority: in.Flag("no_majority"), DryRun: in.Flag("dry_run")})
}
