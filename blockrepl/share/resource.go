package share

import (
	"cmp"
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/share/provision"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// sharePath is the path of a share as a resource.
const sharePath = "/v1/volumes/{name}/share"

var (
	clientsStopped = operation.Parameter{Name: "clients_stopped", Type: operation.Flag, Summary: "The clients of the earlier share with this serial or target have unmounted it."}
	noWait         = operation.Parameter{Name: "no_wait", Type: operation.Flag, Summary: "Answer once the share is stored. Otherwise it is removed again unless a gateway serves it within a minute."}
	existsOK       = operation.Parameter{Name: "exists_ok", Type: operation.Flag, Summary: "Succeed if the volume has an equal share already."}
	disconnect     = operation.Parameter{Name: "disconnect", Type: operation.Flag, Summary: "Proceed although clients use the share, or may wait for it."}
)

func (s *service) putShare(ctx context.Context, v *volume.Volume, q client.ShareSettings) (r client.ShareReport, err error) {
	in := operation.InputOf(ctx)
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
		NoWait: in.Has(noWait), ClientsStopped: in.Has(clientsStopped), NoMajority: in.Has(operation.NoMajority),
	}
	if !in.Has(existsOK) { // a repetition must change nothing
		create.DryRun = true
		r, err = s.host.Server.Shares().Create(ctx, v, create)
	}
	if err == nil && !r.Already {
		create.DryRun = in.DryRun
		r, err = s.host.Server.Shares().Create(ctx, v, create)
	}
	if err == nil && r.Already && !in.Has(existsOK) {
		err = fault.Because(client.CauseExists, fmt.Errorf("%w: volume %s has this share already", replica.ErrRefused, r.Volume))
	}
	return r, err
}

func patchShare(shares *provision.Service, ctx context.Context, id record.VolumeID, q client.ShareSettings) (r client.ShareReport, err error) {
	if changedFixedField(new(client.Share), &q) != "" || q.Encrypted != nil || q.BlockSize != 0 { // the body has a fixed field
		was, err := shares.Show(ctx, id)
		if err != nil {
			return r, err
		}
		if field := changedFixedField(&was.Share, &q); field != "" {
			return r, fmt.Errorf("%w: the field %s of a share cannot change; remove the share, and create it again", server.ErrBadRequest, field)
		}
	}
	in := operation.InputOf(ctx)
	set := client.SetShareRequest{RootSquash: q.RootSquash, LookUpGroups: q.LookUpGroups, LeaseSeconds: q.LeaseSeconds, Secret: q.Secret, NoMajority: in.Has(operation.NoMajority), DryRun: in.DryRun}
	if q.Allow != nil {
		set.Allow = &q.Allow
	}
	if q.Rules != nil {
		set.Rules = &q.Rules
	}
	if q.Initiators != nil {
		set.Initiators = &q.Initiators
	}
	return shares.Set(ctx, id, set)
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

func deleteShare(shares *provision.Service, ctx context.Context, id record.VolumeID, _ operation.None) (client.ShareReport, error) {
	in := operation.InputOf(ctx)
	return shares.Remove(ctx, id, client.RemoveShareRequest{Disconnect: in.Has(disconnect), NoMajority: in.Has(operation.NoMajority), DryRun: in.DryRun})
}
