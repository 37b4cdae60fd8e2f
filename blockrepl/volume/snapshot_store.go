package volume

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the opening of a volume. Does: loads its snapshots, and invalidates their old contents if the image is
// distrusted. Goes to: package snapshot, which stores them.

// openSnapshotStore loads the snapshots of the previous run.
func (v *Volume) openSnapshotStore(start *saved.Start) error {
	v.SnapshotStore = snapshot.New(snapshot.Options{
		Image: v.Image, Self: v.host.ID, Records: v.log.Load, Wall: v.host.Wall, Logger: v.logr,
		Log:     func() (*journal.Log, error) { return v.snapshotLog(datadir.SnapshotLogID) },
		Fetched: func() (*journal.Log, error) { return v.snapshotLog(datadir.FetchedID) },
		Reached: func(end record.Pos) { v.host.Data.HighWater.SetSnapshotLog(v.ID(), end) },
		Space:   v.Store().Reclaim, FileSystem: v.Store().Space.Snapshots.FileSystem,
		Trim:    func() { v.in.call(func() { v.Trim(v.SnapshotStore.Spared()) }) },
		Mixed:   func() record.Seq { return record.Seq(v.published.mixedSeq.Load()) },
		Scratch: func() (snapshot.Scratch, error) { return v.Store().Scratch() }, Pacer: v.host.Pacer,
		Gone: func(b *snapshot.Snapshot, why string) {
			v.PostNote(&replica.Note{Text: replica.NoteSnapshotGone, Args: []any{"bookmark", b.Name, "seq", uint64(b.Seq), "reason", why}, Warn: true})
		},
		Removed: v.emitSnapshotRemoved,
	})
	if v.published.uuid.Load() == nil {
		return v.loadInheritedSnapshots(start.Last.Seq)
	}
	log, err := v.snapshotLog(datadir.SnapshotLogID)
	if err != nil {
		return err
	}
	broken := start.DistrustReason
	if kept, err := datadir.LoadUpkeep(v.log.Load()); err != nil {
		return err
	} else if !kept.Snapshots {
		broken = cmp.Or(broken, "an older version of the program has changed the image since")
	}
	if start.Hard.Resync != nil {
		broken = cmp.Or(broken, "the image is being copied from another server")
	}
	reached := v.host.Data.HighWater.SnapshotLog(v.ID())
	load := v.SnapshotStore.Load
	if broken == "" && start.Hard.DistrustReason == "" && start.ImageMismatch != "" { // the right image may come back
		load = v.SnapshotStore.LoadShelved
	}
	err = load(log, start.Last.Seq, reached, cmp.Or(broken, start.ImageMismatch))
	if err == nil && cmp.Or(start.DistrustReason, start.ImageMismatch) != "" {
		err = v.SnapshotStore.SkipUnapplied(start.Hard.Checkpoint)
	}
	// A full journal is no error here, because the snapshot store repeats its write later.
	if err != nil && !errors.Is(err, journal.ErrNoSpace) {
		return fmt.Errorf("take up snapshots: %w", err)
	}
	return nil
}

// emitSnapshotRemoved emits the event that a snapshot was removed. Every copy emits it with the same Fact, so that a
// reader of the events can show it once.
func (v *Volume) emitSnapshotRemoved(b *snapshot.Snapshot) {
	if b.Name == writers.ConsistentSnapshot { // a standby makes and removes this snapshot every few seconds
		return
	}
	e := client.StateChange{Kind: client.EventSnapshotRemoved, Text: "snapshot " + b.Name + " was removed", Heard: !v.published.hasLease(),
		Args: map[string]string{"bookmark": b.Name, "held": strconv.FormatBool(b.Held())},
		Fact: fmt.Sprintf("%v snapshot %d=removed", v.UUID(), b.Seq)}
	if b.Held() {
		e.Text = "the held " + e.Text
		e.Warn = true
	}
	v.emit(e)
}

// snapshotLog opens one of the journal's logs that hold the old contents of the volume's snapshots. It discards a log
// whose end is damaged, and returns an empty one.
func (v *Volume) snapshotLog(idOf func(record.VolumeID) record.VolumeID) (*journal.Log, error) {
	id := idOf(v.ID())
	log, err := v.Store().Snapshots.Log(id)
	if _, corrupt := errors.AsType[*journal.CorruptError](err); !corrupt {
		return log, err
	}
	v.logr.Warn("old contents (the overwritten blocks that snapshots keep) are damaged in the journal: the volume's snapshots are gone from this server", "err", err)
	if err := v.Store().Snapshots.DropVolume(id); err != nil {
		return nil, err
	}
	return v.Store().Snapshots.Log(id)
}
