package volume

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume's startup. Does: builds the goroutines that write its journal and its image (package apply).
// Goes to: the loop, which receives their results as events.

// applyAdapter adapts a Volume to package apply.
type applyAdapter struct{ v *Volume }

func (a applyAdapter) Stored(id uint64) { a.v.in.stored(id) }

func (a applyAdapter) SetHighWater(k datadir.HighWaterMark, lower bool) {
	if a.v.detached { // the mark must remain that of the log on the disk
		return
	}
	if id := a.v.published.uuid.Load(); id != nil { // a volume without a uuid is not created yet, and has nothing to lose
		a.v.host.Data.HighWater.Set(*id, k, lower)
	}
}

func (a applyAdapter) JournalResets() uint64 { return a.v.in.journalResets() }

func (a applyAdapter) Applied(resets uint64, seq record.Seq, missed []*record.Record) {
	a.v.in.applied(resets, seq, missed)
}

func (a applyAdapter) AppliedEarly(seq record.Seq) { a.v.in.post(replica.AppliedEarly{Seq: seq}) }

func (a applyAdapter) Synced(resets uint64, seq record.Seq, image []saved.Sample) {
	if a.v.saveStampOrFail() {
		a.v.in.synced(resets, seq, image)
	}
}

func (a applyAdapter) Awaited(seq record.Seq) { a.v.in.post(replica.Awaited{Through: seq}) }
func (a applyAdapter) Mend(damage error) bool { return a.v.transfers.mender.Mend(damage) }

func (a applyAdapter) Unreadable(seq record.Seq, damage error) {
	a.v.logr.Error("a journal record cannot be applied, and could not be repaired from another server", "seq", seq, "err", damage)
	a.v.in.post(replica.Unreadable{Seq: seq, Apply: true})
}

func (a applyAdapter) Resize(size int64) error     { return a.v.resizeImage(size) }
func (a applyAdapter) Full(err error)              { a.v.FreeSpace.Missing(space.InImage, err) }
func (a applyAdapter) Fits()                       { a.v.FreeSpace.Found(space.InImage) }
func (a applyAdapter) Fail(what string, err error) { a.v.fail(what, err) }

// newPipeline creates the journal writer, the applier and the checkpointer.
func (v *Volume) newPipeline(start *saved.Start) {
	o := v.host
	t := v.times
	at := start.Hard.Checkpoint
	if m := start.Hard.Resync; m != nil {
		at = max(at, m.Base)
	}
	v.openChanges(start, at)
	v.Applier, v.Checkpointer = apply.New(applyAdapter{v}, apply.Options{
		Image: v.Image, Samples: v.sampler, Ring: &v.ring, Log: v.log.Load, SnapshotStore: v.SnapshotStore, Changes: v.changes, Applied: at, Last: start.Last.Seq, Missed: start.Missed,
		Clock: o.Clock, TookApply: t.Applied, TookSync: t.ImageSynced,
	})
	v.writer = apply.NewWriter(applyAdapter{v}, apply.WriterOptions{Log: v.log.Load, Saved: start, Clock: o.Clock, Wall: o.Wall, Took: t.JournalSynced, Reflinks: v.reflinks,
		Stalls: func() *apply.StallWatch { return v.Store().Stalls }, Synced: v.saveVote})
}

// reachRepeatedly is like Applier.Reach, for a caller that will soon wait again, such as a scrub or a resync. Writes then
// go to the image without delay for a while.
func (v *Volume) reachRepeatedly(ctx context.Context, seq record.Seq) error {
	if v.Applier.Applied() < seq {
		v.in.post(replica.Awaited{Through: seq, Repeats: true})
	}
	return v.Applier.Reach(ctx, seq)
}

// reflinks reports whether the image takes large writes from the journal without copying them.
func (v *Volume) reflinks() bool { return v.Image != nil && v.Image.Reflinks() }

// wouldClone reports whether a write is worth storing uncompressed, so that the image can reflink it from the journal.
// This server decides for all members, and assumes that their disks are like its own. With an asynchronous copy it
// prefers compression, to spare the network.
func (v *Volume) wouldClone(off, n int64) bool {
	return v.Store().Journal.Lends(off, n) && v.reflinks() && !v.published.hasAsync.Load()
}

// Records returns the first one or more of the records from..to, from memory if possible, and otherwise from the
// journal.
func (v *Volume) Records(from, to record.Seq, recordsMax int, bytesMax int64) ([]*record.Record, error) {
	defer v.SnapshotStore.PinLogs()()
	return v.ring.Read(v.log.Load(), nil, from, to, recordsMax, bytesMax)
}

// Checkpoint fsyncs the image now, so that a restart need not replay the records applied so far. If the fsync fails,
// the volume fails on this server.
func (v *Volume) Checkpoint() error {
	err := v.Checkpointer.Sync()
	if err != nil {
		v.fail("image", err)
	}
	return err
}
