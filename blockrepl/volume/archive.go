package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume's startup, and the sweep. Does: starts its archiver, and reports whether and how far it is
// archived. Goes to: package uploader.

// Archived returns this server's view of the volume's backups in the archive. It returns nil if this server neither
// sends the volume to the archive nor stands by to take that over.
func (v *Volume) Archived() *client.ArchiveStatus {
	if v.archiver == nil {
		return nil
	}
	return v.archiver.Status()
}

// AwaitArchived waits until the records up to number can be restored from the archive.
func (v *Volume) AwaitArchived(ctx context.Context, number uint64) error {
	if v.archiver != nil {
		if err := v.archiver.Await(ctx, number); !errors.Is(err, uploader.ErrIdle) {
			return err
		}
	}
	return fmt.Errorf("server %s does not archive %s", v.host.ID, v.Name())
}

// adviseRestore amends each finding that advises removing a snapshot: if the archive has the snapshot, the advice then
// begins with a restore. Removing the snapshot would allow pruning to delete that last copy from the archive.
func (v *Volume) adviseRestore(found []transfer.Finding) {
	for i, f := range found {
		if f.GivesUp != "" && v.archiver != nil && v.archiver.Covers(f.GivesUp) {
			found[i].Next = fmt.Sprintf("the archive has the snapshot only until the snapshot is removed, so first save it as a volume: blockrepl backup restore NEW --source %s --at %s; %s", v.Name(), f.GivesUp, f.Next)
		}
	}
}

// newArchiver returns the volume's archiver, or nil if the volume has no image. v.Applier and v.pointInTime must be set
// already.
func (v *Volume) newArchiver() *uploader.Switch {
	if v.Image == nil {
		return nil
	}
	h := v.host
	return uploader.NewSwitch(archiverAdapter{v}, uploader.Host{
		Cluster: h.Cluster, Self: h.ID, Service: h.Archiving, Jobs: v.jobs, Disk: h.Journal, Image: v.Image, Applier: v.Applier,
		SnapshotStore: v.SnapshotStore, PointInTime: v.pointInTime, KeepBytes: v.opt.Keep, Wall: h.Wall, Logger: v.logr, Gate: h.Pacer.NewGate(pacer.Drain),
		Recheck: func(ctx context.Context, list []record.Extent) (bool, error) { return v.Scrubber.Recheck(ctx, list) },
		Has: func(id record.VolumeID) bool {
			return slices.ContainsFunc(h.All(), func(o *Volume) bool { return o.UUID() == id })
		},
	})
}

// Meter measures the volume's content, for a comparison with an archive. The volume must have an image.
func (v *Volume) Meter() uploader.Meter { return v.archiver.Meter() }

// archiveProofRoute tells a server the outcome of comparing a volume with its archive.
var archiveProofRoute = relay.Route[uploader.ProofNews, struct{}]{Path: "/peer/archive/proof"}

// archiveProgressRoute returns how far the server has sent a volume to the archive.
var archiveProgressRoute = relay.Route[archiveProgressRequest, uploader.Progress]{Path: "/peer/archive/progress"}

type archiveProgressRequest struct {
	Volume record.VolumeID `json:"volume"`
}

// archiveProgressWait bounds a call of archiveProgressRoute. After that time the caller reads the progress from the
// archive instead.
const archiveProgressWait = time.Second

// archivePinRoute has a server store or release a reader's pin, for a server whose keys may only read the archive.
var archivePinRoute = relay.Route[uploader.PinRequest, relay.None]{Path: "/peer/archive/pin", Plain: true}

// deputiesMax bounds the servers that are asked to change one pin.
const deputiesMax = 3

// askToPin calls archivePinRoute on other servers, until one succeeds.
func (h *Host) askToPin(ctx context.Context, view directory.View, q uploader.PinRequest) error {
	err := errors.New("no other server answers")
	others := view.Where(func(s directory.Seen) bool { return s.Works() && !s.Self })
	for _, server := range others[:min(len(others), deputiesMax)] {
		if _, err = archivePinRoute.Within(2*h.PeerTimeout).Call(ctx, h.Relay, server, q); err == nil {
			break
		}
	}
	return err
}

// StartArchiving adds the archive's jobs that the volumes share. It must precede Open.
func (h *Host) StartArchiving(metadata func() *directory.Metadata, view func() directory.View) {
	archivePinRoute.Serve(h.Relay, func(ctx context.Context, q uploader.PinRequest) (relay.None, error) {
		return relay.None{}, h.Archiving.ServePin(ctx, q)
	})
	askToPin := func(ctx context.Context, q uploader.PinRequest) error { return h.askToPin(ctx, view(), q) }
	archiveProgressRoute.Serve(h.Relay, func(_ context.Context, q archiveProgressRequest) (uploader.Progress, error) {
		return h.Archiving.Progress(q.Volume), nil
	})
	ask := func(ctx context.Context, server record.ServerID, id record.VolumeID) (uploader.Progress, error) {
		return archiveProgressRoute.Within(archiveProgressWait).Call(ctx, h.Relay, server, archiveProgressRequest{id})
	}
	archiveProofRoute.Serve(h.Relay, func(_ context.Context, news uploader.ProofNews) (struct{}, error) {
		h.Archiving.HearProof(news)
		return struct{}{}, nil
	})
	tell := func(ctx context.Context, server record.ServerID, news uploader.ProofNews) {
		_, _ = archiveProofRoute.Within(archiveProgressWait).Call(ctx, h.Relay, server, news) // the server also asks by itself
	}
	removedAt := func(id record.VolumeID) time.Time {
		for _, e := range h.Catalog.Removed() {
			if e.UUID == id {
				return e.Removed
			}
		}
		return time.Time{}
	}
	h.Archiving.Follow(h.Jobs, uploader.Cluster{Self: h.ID, Incarnation: h.Data.Identity.Incarnation, AskProgress: ask, TellProof: tell, Metadata: metadata, Wall: h.Wall,
		RemovedAt: removedAt, Name: h.Cluster, Door: h.Door, Logger: h.Logger, AskToPin: askToPin})
}

// sweepArchiver retries a trim of the journal that the archiver has deferred, and updates the archive's lag. The sweep
// does this, because the archiver's own job may be blocked on the archive.
func (v *Volume) sweepArchiver() {
	if v.archiver == nil {
		return
	}
	if v.archiver.DeferredTrim() != 0 {
		v.in.call(func() {
			if upto := v.archiver.DeferredTrim(); upto != 0 { // ask again: the journal may have been truncated meanwhile
				v.Trim(upto)
			}
		})
	}
	v.archiver.Tick()
}

// archiverAdapter implements uploader.Volume.
type archiverAdapter struct{ *Volume }

func (v archiverAdapter) Suspect() bool             { return v.Scrubber.Finding().Suspect() }
func (v archiverAdapter) Epochs() []wire.EpochStart { return *v.published.epochs.Load() }

func (v archiverAdapter) State() uploader.State {
	return uploader.State{
		Created: v.published.uuid.Load() != nil, Loading: v.initializing.Load(), Consistent: v.published.consistent.Load(), ImageGen: v.imageGen.Load(),
		Committed: v.published.committed(), Size: v.published.size.Load(), WrittenBytes: v.activity.writtenBytes.Load(),
	}
}

func (v archiverAdapter) Borrow(ctx context.Context, peer record.ServerID, from, to record.Seq, bytesMax int64) ([]*record.Record, error) {
	return transferAdapter(v).Borrow(ctx, peer, from, to, bytesMax)
}

func (v archiverAdapter) MembersCan(c wire.Capability) bool {
	r := v.Roster()
	return r == nil || !slices.ContainsFunc(r.Members, func(m roster.Member) bool {
		link := v.host.Links.To(m.ID)
		return m.Role != roster.Witness && link != nil && !link.Can(c)
	})
}

func (v archiverAdapter) Roster() *roster.Roster { return v.published.roster.Load() }

func (v archiverAdapter) AwaitsActivation() bool { return v.awaitsActivation() }
