package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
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
// volume_resource.go and snapshot_resource.go, which call the operations of routes.go.

const (
	volumePath    = "/v1/volumes/{name}"
	snapshotsPath = volumePath + "/snapshots"
	snapshotPath  = snapshotsPath + "/{snapshot}"
)

// The operations that this package calls.
var (
	createOp    = operation.RefTo[client.CreateRequest, client.CreateReport]("volume create")
	resizeOp    = operation.RefTo[client.ResizeRequest, client.ResizeReport]("volume resize")
	setOp       = operation.RefTo[client.SetRequest, client.SetReport]("volume set")
	renameOp    = operation.RefTo[client.RenameRequest, client.RenameReport]("volume rename")
	removeOp    = operation.RefTo[client.RemoveRequest, client.RemoveReport]("volume remove")
	snapshotOp  = operation.RefTo[client.BookmarkRequest, client.BookmarkReport]("snapshot create")
	cloneOp     = operation.RefTo[client.CloneRequest, client.CloneReport]("volume clone")
	rollbackOp  = operation.RefTo[client.RollbackRequest, client.RollbackReport]("snapshot rollback")
	snapshotsOp = operation.RefTo[operation.None, client.BookmarkList](bookmarksPattern)
)

// The flags that override a check.
var (
	ignoreSpace = operation.Parameter{Name: "ignore_space", Type: operation.Flag, Summary: "Skip the check for free space."}
	noMajority  = operation.Parameter{Name: "no_majority", Type: operation.Flag, Summary: "Proceed although servers do not answer."}
	acceptLoss  = operation.Parameter{Name: "accept_loss", Type: operation.Flag, Summary: "A shorter history or schedule may delete snapshots, and a removal may take held snapshots along."}
	disconnect  = operation.Parameter{Name: "disconnect", Type: operation.Flag, Summary: "Disconnect the attached clients."}
)

func (s *service) resources() []operation.Route {
	dryRun := []operation.Parameter{operation.DryRun}
	routes := []operation.Route{{
		Pattern: "GET " + volumePath, Action: access.See,
		Summary: "Read a volume.",
		Handler: operation.Get(s.getVolume),
	}, {
		Name: "volume create", Pattern: "PUT " + volumePath, Action: access.Create, Changes: true, PathNames: operation.NewName,
		Summary: "Create a volume, unless its name is taken.",
		Query:   []operation.Parameter{operation.DryRun, ignoreSpace, noMajority},
		Handler: operation.Resource(s.putVolume),
	}, {
		Name: "volume set", Pattern: "PATCH " + volumePath, Action: access.Set, Changes: true,
		Summary: "Enlarge or rename a volume, or change its options.",
		Query:   []operation.Parameter{operation.DryRun, ignoreSpace, noMajority, acceptLoss},
		Handler: operation.Resource(s.patchVolume),
	}, {
		Name: "volume remove", Pattern: "DELETE " + volumePath, Action: access.Remove, Changes: true,
		Summary: "Remove a volume, unless it is in use or has a held snapshot.",
		Query:   []operation.Parameter{operation.DryRun, disconnect, noMajority, acceptLoss},
		Handler: operation.Resource(s.deleteVolume),
	}, {
		Pattern: "GET " + snapshotsPath, Action: access.See,
		Summary: "List a volume's snapshots.",
		Handler: operation.Get(s.getSnapshots),
	}, {
		Pattern: "GET " + snapshotPath, Action: access.See,
		Summary: "Read a snapshot.",
		Handler: operation.Get(s.getSnapshot),
	}, {
		Name: "snapshot create", Pattern: "PUT " + snapshotPath, Action: access.Snapshot, Changes: true, Query: dryRun,
		Summary: "Take a snapshot, unless its name is taken.",
		Handler: operation.Resource(s.putSnapshot),
	}, {
		Name: "snapshot hold", Pattern: "PATCH " + snapshotPath, Action: access.Snapshot, Changes: true, Query: dryRun,
		Summary: "Hold or release a snapshot.",
		Handler: operation.Resource(s.patchSnapshot),
	}, {
		Name: "snapshot remove", Pattern: "DELETE " + snapshotPath, Action: access.Snapshot, Changes: true, Query: dryRun,
		Summary: "Remove a snapshot, unless it is held.",
		Handler: operation.Resource(s.deleteSnapshot),
	}}
	for i := range routes {
		routes[i].Adapter = true
		routes[i].Lookup = operation.NoLookup // see locate
	}
	return routes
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

// call runs an operation on a volume that locate has found. The operation's "not found" may only mean that one server
// has lost sight of the volume, so call reports it as "unavailable". A repeated request finds out which is true.
func call[Report, Request any](ctx context.Context, s *service, op operation.Ref[Request, Report], at operation.At, q Request) (Report, error) {
	report, err := operation.Call(ctx, s.host, op, at, q)
	if e, ok := errors.AsType[*client.CommandError](err); ok && client.IsRefusal(e) && (e.Code == client.CodeNotFound || e.Cause == client.CauseUnavailable) {
		err = operation.Unavailable(err)
	}
	return report, err
}

// orCause gives a refusal the cause that the caller knows, unless it has one. Servers of release 0.5.0 give none.
func orCause(cause client.Cause, err error) error {
	if !client.IsRefusal(err) {
		return err
	}
	f := operation.FailureOf(err)
	if !operation.IsExplicit(f.Body.Cause) {
		f.Body.Cause = cause
	}
	return f
}

// orState is orCause for a caller that knows nothing about the failure, so an unclassified one stays as it is.
func orState(err error) error {
	if operation.OutcomeOf(err) != client.OutcomeRefused {
		return err
	}
	return orCause(client.CauseState, err)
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

// checkNewName refuses a name that the command line could not refer to.
func checkNewName(name string) error {
	if slices.Contains(client.ReservedNames, name) {
		return invalid("name %q is a word of the command line; choose another", name)
	}
	return nil
}
