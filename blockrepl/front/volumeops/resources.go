package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: a program. Does: declares volumes and snapshots as resources, and tells absence from ignorance. Goes to:
// volume_resource.go and snapshot_resource.go.

const (
	volumePath    = "/v1/volumes/{name}"
	snapshotsPath = volumePath + "/snapshots"
	snapshotPath  = snapshotsPath + "/{snapshot}"
	clonesPattern = "POST " + volumePath + "/clones"
)

// The operations that this package calls.
var (
	cloneOp     = operation.RefTo[client.CloneRequest, client.VolumeJob](clonesPattern)
	rollbackOp  = operation.RefTo[client.RollbackRequest, client.VolumeJob]("snapshot rollback")
	snapshotsOp = operation.RefTo[operation.None, client.VolumeSnapshots](snapshotsPattern)
)

// The flags that override a check, or that choose what a DELETE removes.
var (
	disconnect = operation.Parameter{Name: "disconnect", Type: operation.Flag, Summary: "Disconnect the attached clients."}
	keepShares = operation.Parameter{Name: "keep_shares", Type: operation.Flag, Summary: "A new name may take the volume out of its project although it has a share."}
	asPlatform = operation.Parameter{Name: "as_platform", Type: operation.Flag, Summary: "Pass on a user's order to Kubernetes, Docker or Proxmox, as their plugins do. A hold that a person has set still refuses it."}
	shownSeq   = operation.Parameter{Name: "seq", Type: operation.Number, Summary: "Refuse unless the snapshot has this seq, as after its name was reused."}
	onlyCopy   = operation.Parameter{Name: "copy", Type: operation.Flag, Summary: "Remove only the former copy that the asked server has left over."}
)

func (s *service) resources() []operation.Route {
	volumes := []operation.Route{{
		Pattern: "GET " + volumePath, Action: access.See, Lookup: operation.NoLookup,
		Summary: "Read a volume.",
		Handler: operation.Get(s.getVolume),
	}, {
		Name: "volume create", Events: []client.EventKind{client.EventCreated},
		Pattern: "PUT " + volumePath, Action: access.Create, Changes: true, PathNames: operation.NewName, Lookup: operation.NoLookup,
		Summary:   "Create a volume, unless its name is taken.",
		Query:     []operation.Parameter{operation.DryRun, operation.IgnoreSpace, operation.NoMajority},
		Overrides: []operation.Parameter{operation.IgnoreSpace, operation.NoMajority},
		Handler:   operation.AboutVolume(s.putVolume, nil),
		Needs: operation.InBody(func(v *client.VolumeResource, n *operation.Needs) {
			n.UUID(operation.Living, v.CloneOf)
			// An import gives NAME.partial the image file that NAME would get by default, which names no place.
			n.Right(access.NamePath, v.Image != nil && *v.Image != "" && *v.Image != access.BaseName(n.Volumes[0].Name)+".img")
		}),
	}, {
		Name: "volume set", Events: []client.EventKind{client.EventOptions, client.EventSettings, client.EventPlacement, client.EventResized, client.EventRenamed,
			client.EventMember, client.EventMemberGone},
		Pattern: "PATCH " + volumePath, Action: access.Set, Changes: true, Forwardable: true, Repeatable: true,
		Summary:   "Enlarge or rename a volume, or change its options.",
		Query:     []operation.Parameter{operation.DryRun, operation.IgnoreSpace, operation.NoMajority, operation.AcceptLoss, keepShares},
		Overrides: []operation.Parameter{operation.IgnoreSpace, operation.NoMajority, keepShares},
		Cases: []operation.Case{
			operation.When(func(v *client.VolumeResource) bool { return onlyEdit(v) == editSize }, "volume resize", client.EventResized),
			operation.When(func(v *client.VolumeResource) bool { return onlyEdit(v) == editName }, "volume rename", client.EventRenamed),
		},
		Handler: operation.OnVolume(s.patchVolume).Around(s.certain).Finishing(s.announceSize),
		Needs: operation.InBody(func(v *client.VolumeResource, n *operation.Needs) {
			if v.Name != n.Volumes[0].Name {
				n.Volume(operation.NewName, v.Name)
			}
			n.Right(access.Rename, len(n.Volumes) > 1)
			n.Right(access.Resize, v.SizeBytes != nil)
			n.Right(access.NamePath, v.Image != nil)
		}),
	}, {
		Name: "volume remove", Events: []client.EventKind{client.EventRemoved},
		Pattern: "DELETE " + volumePath, Action: access.Remove, Changes: true, PathNames: operation.LivingOrRemoved, Lookup: operation.NoLookup,
		Summary:   "Remove a volume, unless it is in use or has a held snapshot.",
		Query:     []operation.Parameter{operation.DryRun, disconnect, operation.NoMajority, operation.AcceptLoss, onlyCopy, operation.ForGood, asPlatform},
		Overrides: []operation.Parameter{disconnect, operation.NoMajority},
		Handler:   operation.AboutVolume(s.deleteVolume, s.removesHere).Around(s.aimRemoval),
		Needs:     operation.InQuery(func(q url.Values, n *operation.Needs) { n.Right(access.ManageCopies, q.Has(onlyCopy.Name)) }),
	}, {
		Pattern: "GET " + snapshotsPath, Action: access.See, Lookup: operation.NoLookup,
		Summary: "List a volume's snapshots.",
		Handler: operation.Get(s.getSnapshots),
	}, {
		Pattern: "GET " + snapshotPath, Action: access.See, Lookup: operation.NoLookup,
		Summary: "Read a snapshot.",
		Handler: operation.Get(s.getSnapshot),
	}}
	snapshots := []operation.Route{{
		Name: "snapshot create", Pattern: "PUT " + snapshotPath,
		Summary: "Take a snapshot, unless its name is taken.",
		Handler: operation.OnVolume(s.putSnapshot),
	}, {
		Name: "snapshot hold", Pattern: "PATCH " + snapshotPath,
		Summary: "Hold or release a snapshot.",
		Query:   []operation.Parameter{shownSeq},
		Cases: []operation.Case{
			operation.Unaudited(func(q *client.SnapshotResource) bool { return q.Held == nil }),
			operation.When(func(q *client.SnapshotResource) bool { return !*q.Held }, "snapshot release"),
		},
		Handler: operation.OnVolume(s.patchSnapshot),
	}, {
		Name: "snapshot remove", Pattern: "DELETE " + snapshotPath, Events: []client.EventKind{client.EventSnapshotRemoved},
		Summary: "Remove a snapshot, unless it is held.",
		Query:   []operation.Parameter{asPlatform, shownSeq},
		Handler: operation.OnVolume(s.deleteSnapshot),
	}}
	for i := range snapshots {
		rt := &snapshots[i]
		rt.Action, rt.Changes, rt.Forwardable, rt.Repeatable = access.Snapshot, true, true, true
		rt.Query = append(rt.Query, operation.DryRun)
		rt.Handler = rt.Around(s.certain)
	}
	return append(volumes, snapshots...)
}

// locate finds the volume t. It says "not found" only if the cluster certainly has no such volume.
func (s *service) locate(ctx context.Context, t operation.Target) (at lifecycle.Location, err error) {
	if !client.ValidName(t.Name) { // NAME~UUID would make a DELETE destroy a removed volume for good
		return at, invalid("volume %q: %w", t.Name, volume.ErrName)
	}
	volumes := s.host.Server.Lifecycle()
	if volumes == nil {
		return at, operation.Unavailable(fmt.Errorf("server %s is starting; try again", s.host.Server.ID()))
	}
	at, err = volumes.Locate(ctx, t.Name, t.ID)
	if _, ambiguous := errors.AsType[*lifecycle.ConflictError](err); err == nil || ambiguous {
		return at, err
	}
	gone := errors.Is(err, lifecycle.ErrNotFound) && volumes.Presence(ctx, t.Name, t.ID).Gone
	if doubt := volumes.WhyMissing(ctx, t.Name, t.ID); doubt != nil || !gone {
		return at, operation.Unavailable(cmp.Or(doubt, err))
	}
	return at, fmt.Errorf("%w: there is no volume %q", server.ErrNotFound, t.Name)
}

// A read waits for a failover for failoverTimeouts times the peer timeout, but at most failoverWaitMax.
const (
	failoverTimeouts = 5
	failoverWaitMax  = time.Minute
)

// failoverPauses spaces out the attempts of such a read.
var failoverPauses = backoff.Between(100*time.Millisecond, time.Second)

// throughFailover repeats read while it fails as "unavailable". After a server has failed, nobody can confirm a volume's
// state until the others have excluded or replaced that server. A server in a minority does not wait.
func (s *service) throughFailover(ctx context.Context, read func() error) error {
	patience, cancel := context.WithTimeout(ctx, min(failoverTimeouts*s.host.Server.Host().PeerTimeout, failoverWaitMax))
	defer cancel()
	for failures := 1; ; failures++ {
		err := read()
		if err == nil || operation.FailureOf(err).Body.Cause != client.CauseUnavailable {
			return err
		}
		if s.host.Server.Lifecycle() == nil || s.host.Server.Directory().Doubt(patience) != nil || !clock.Sleep(patience, failoverPauses.After(failures)) {
			return err
		}
	}
}

// certain passes the error of a request through unlessIgnorant.
func (s *service) certain(ctx context.Context, in *operation.Input, next operation.Run) (any, error) {
	answer, err := next(ctx, in)
	return answer, s.unlessIgnorant(ctx, in.Target, err)
}

// call runs an operation on a volume, through unlessIgnorant.
func call[Report, Request any](ctx context.Context, s *service, op operation.Ref[Request, Report], at operation.At, q Request) (Report, error) {
	report, err := operation.Call(ctx, s.host, op, at, q)
	return report, s.unlessIgnorant(ctx, operation.Target{Name: at.Volume, ID: at.ID}, err)
}

// unlessIgnorant returns the error of an operation on the volume t. Its "not found" may only mean that one server has
// lost sight of the volume, so it stands only if the cluster certainly has no such volume.
func (s *service) unlessIgnorant(ctx context.Context, t operation.Target, err error) error {
	if !client.IsRefusal(err) {
		return err
	}
	f := operation.FailureOf(err)
	if f.Body.Code == client.CodeNotFound && client.ValidName(t.Name) && !s.host.IsLocal(t) {
		if _, doubt := s.locate(ctx, t); !errors.Is(doubt, server.ErrNotFound) {
			return cmp.Or(doubt, operation.Unavailable(err))
		}
	}
	if f.Body.Cause == client.CauseUnavailable {
		f.Status = http.StatusServiceUnavailable
	}
	return f
}

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %w", server.ErrBadRequest, fmt.Errorf(format, args...))
}

// checkSameName refuses a body that names something else than the path does.
func checkSameName(inPath, inBody string) error {
	if inBody != "" && inBody != inPath {
		return invalid("the path has the name %q, but the body has %q", inPath, inBody)
	}
	return nil
}
