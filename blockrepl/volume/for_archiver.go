package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/volume/archiver"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Archived returns this server's view of the volume's archive, or nil if the server neither sends nor stands
// by.
func (v *Volume) Archived() *client.ArchiveStatus {
	if v.archiver == nil {
		return nil
	}
	return v.archiver.Status()
}

// AwaitArchived waits until the records up to number can be restored from the archive.
func (v *Volume) AwaitArchived(ctx context.Context, number uint64) error {
	if v.archiver != nil {
		if err := v.archiver.Await(ctx, number); !errors.Is(err, archiver.ErrIdle) {
			return err
		}
	}
	return fmt.Errorf("server %s does not archive %s", v.host.ID, v.Name())
}

// newArchiver returns nil if the server has no archive or the volume no image. It needs the applier.
func (v *Volume) newArchiver() *archiver.Archiver {
	o := v.host
	if o.Archive == nil || v.Image == nil {
		return nil
	}
	return archiver.New(archiverAdapter{v}, archiver.Host{
		Cluster: o.Cluster, Self: o.ID, Slots: v.host.archiveSlots, Jobs: v.jobs, Disk: v.host.Journal, Image: v.Image, Applier: v.Applier,
		KeepBytes: v.opt.Keep, Wall: o.Wall, Logger: v.logr, Gate: v.host.Pacer.NewGate(pacer.Drain),
	}, *o.Archive)
}

// sweepArchiver retries a deferred trim and updates the lag. The archiver's job may be blocked on the store.
func (v *Volume) sweepArchiver() {
	if v.archiver == nil {
		return
	}
	if v.archiver.DeferredTrim() != 0 {
		v.in.call(func() {
			if upto := v.archiver.DeferredTrim(); upto != 0 { // the journal may have been cut meanwhile
				v.Trim(upto)
			}
		})
	}
	v.archiver.Tick()
}

// archiverAdapter implements archiver.Volume.
type archiverAdapter struct{ *Volume }

func (v archiverAdapter) Suspect() bool             { return v.Scrubber.Finding().Suspect() }
func (v archiverAdapter) Epochs() []wire.EpochStart { return *v.published.epochs.Load() }

func (v archiverAdapter) State() archiver.State {
	return archiver.State{
		Created: v.published.uuid.Load() != nil, Loading: v.initializing.Load(), Consistent: v.published.consistent.Load(), ImageGen: v.imageGen.Load(),
		Committed: v.published.committed(), Size: v.published.size.Load(), WrittenBytes: v.activity.writtenBytes.Load(),
	}
}

func (v archiverAdapter) Borrow(ctx context.Context, peer record.ServerID, from, to record.Seq, bytesMax int64) ([]*record.Record, error) {
	return travelAdapter(v).Borrow(ctx, peer, from, to, bytesMax)
}

func (v archiverAdapter) History() int64 {
	return cmp.Or(v.timeline.History(), &client.HistoryStatus{}).WantedSeconds
}

func (v archiverAdapter) IsScratch() bool {
	uuid, ok := strings.CutPrefix(v.Name(), client.DrillName(""))
	var id record.VolumeID
	return ok && id.UnmarshalText([]byte(uuid)) == nil && slices.ContainsFunc(v.host.All(), func(source *Volume) bool { return source.UUID() == id })
}
