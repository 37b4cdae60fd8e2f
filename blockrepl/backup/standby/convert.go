package standby

import (
	"cmp"
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: provide.go. Does: on the master, makes a superseded or unused volume a standby (rule Y6), or gives a
// standby another source. Goes to: its follower.

// convertRoute makes an existing volume a standby. It answers with the name of the snapshot that preserves a superseded
// volume's own content, or "".
var convertRoute = relay.Route[convertRequest, string]{Path: "/peer/standby/{name}/convert", Long: true}

type convertRequest struct {
	To         writers.Standby `json:"to"` // only its family, generation and source are used
	Unused     *unused         `json:"unused,omitempty"`
	Disconnect bool            `json:"disconnect,omitempty"`
	DryRun     bool            `json:"dry_run,omitempty"`
}

// unused describes the source when an unrelated volume is to become its standby. That volume must be empty, and must
// fit this size and this setting of the option shared.
type unused struct {
	SizeBytes int64 `json:"size_bytes"`
	Shared    bool  `json:"shared"`
}

func (s *Service) convert(ctx context.Context, v *volume.Volume, q convertRequest) (snapshot string, err error) {
	if !q.DryRun {
		release, err := s.followerOf(v).lockForCommand(ctx)
		if err != nil {
			return "", err
		}
		defer release()
	}
	precondition, err := v.Confirm(ctx)
	if err = cmp.Or(err, v.CheckNoRollback()); err != nil {
		return "", err
	}
	was := v.Standby()
	next := *cmp.Or(was, &writers.Standby{})
	b := writers.NoCommand
	family, generation := lineage(v.UUID(), was)
	switch {
	case q.Unused != nil:
		err = checkUnused(ctx, v, q.Unused)
		precondition.Unused = true
	case family != q.To.Family, next.Phase == writers.Activating, !yields(was, generation, q.To.Source.Volume, q.To.Generation):
		err = finding.Errorf("%w: volume %s has just been activated; see `%v`", replica.ErrRefused, v.Name(), finding.Run("status", v.Name()))
	case !was.IsStandby():
		now := s.server.Wall()
		b = writers.Snapshot{Name: "before-standby-" + now.UTC().Format("20060102-150405"), Hold: true, AdminHold: true}.Mark()
		next.Yielded = now.UnixNano()
		next.Has = writers.Moment{Volume: v.UUID(), Seq: v.State().Committed, Time: now.UnixNano()}
		b.Bars, err = checkSuperseded(ctx, v, q.Disconnect)
		precondition.Unused = !q.Disconnect
	}
	if err != nil || q.DryRun {
		return b.Name, err
	}
	if next.Source.Volume != q.To.Source.Volume || !was.IsStandby() {
		next.Source = writers.Source{Volume: q.To.Source.Volume}
	}
	if next.DirtyInterval != nil {
		next.DirtyInterval = &writers.DirtyInterval{} // mark the content as unknown, because the follower of the old source may still be writing
	}
	next.Phase = writers.Following
	next.Family = q.To.Family
	next.Generation = q.To.Generation
	next.Successor = nil
	next.Source.Archive = q.To.Source.Archive
	if _, err = v.CommitStandby(ctx, next, b, precondition.For(cmp.Or(b.Name, writers.ConsistentSnapshot))); err == nil {
		s.server.Logger().Info("volume follows a new source", "volume", v.Name(), "source", next.Source.Volume.String(), "snapshot", b.Name)
	}
	return b.Name, err
}

// checkSuperseded returns an error if the superseded volume v cannot become a standby now: there is no room for a
// snapshot of its content, or clients use it and disconnect is false. It returns the bars for those clients.
func checkSuperseded(ctx context.Context, v *volume.Volume, disconnect bool) (*writers.Bars, error) {
	if err := pointintime.CheckRoom(v.PointInTime().AllSnapshots(ctx)); err != nil {
		return nil, fmt.Errorf("%w: the volume's content must be kept in a snapshot first, but %w", replica.ErrRefused, err)
	}
	users, err := v.AwaitUsers(ctx, disconnect)
	if why := users.Refusal(); err == nil && why != "" && !disconnect {
		return nil, fault.Because(client.CauseInUse, fmt.Errorf("%w: %s", replica.ErrRefused, why))
	}
	if !disconnect {
		return nil, err
	}
	return users.Bars(), err
}

// checkUnused returns an error unless v has never held anything, and can take the source's content.
func checkUnused(ctx context.Context, v *volume.Volume, source *unused) error {
	conn, err := v.ConnectSelf(ctx, volume.InitIdentity)
	if err != nil {
		return err
	}
	defer conn.Close()
	status, err := v.StatusSoon(ctx)
	if err != nil {
		return err
	}
	table, err := v.Writers(ctx)
	if err != nil {
		return err
	}
	list := v.PointInTime().AllSnapshots(ctx)
	fits := v.Standby() == nil && len(table)+len(list.Clients) == 0 && status.Size <= source.SizeBytes && status.Config.Shared == source.Shared
	if fits {
		fits, err = conn.IsZero(ctx)
	}
	if err == nil && !fits {
		return fault.Because(client.CauseExists, fmt.Errorf("%w: volume %s is in use, or does not fit its source (in size, or in the option shared)", replica.ErrRefused, v.Name()))
	}
	return err
}

// changesSince implements restore.Patcher.ChangesSince: it lists the extents that this volume has changed since one of
// its own records. They include the writes of an earlier, interrupted attempt to catch up with its successor.
func (x *session) changesSince(id record.VolumeID, at epochs.Position) archive.Changes {
	if id != x.v.UUID() || !x.v.Continues(at) {
		return nil
	}
	return func(ctx context.Context, visit func(record.Extent)) bool {
		// Wait until the last stored state is applied, because all earlier writes precede its record.
		if x.v.Applier.Reach(ctx, x.state.Seq) != nil {
			return false
		}
		view, err := x.v.ChangesSince(epochs.Point{Epoch: at.Epoch, Seq: at.Seq})
		if err != nil {
			x.server.Logger().Info("a volume that becomes a standby is compared in full with its source, because its changed blocks are unknown", "volume", x.v.Name(), "reason", err)
			return false
		}
		defer view.Close()
		for changed, err := range view.Extents(0, x.v.State().Size) {
			if err != nil {
				return false
			}
			visit(changed)
		}
		return true
	}
}
