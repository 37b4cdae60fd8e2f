package volume

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/relocate"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/journal"
)

// Comes from: a log that follows its image. Does: names all that writes to the copy's store, and points it at
// another store. Goes to: package relocate, which copies and commits.

// MoveStore moves the copy's log, snapshots, checksums and record of changes to another store, as fast as the disks
// allow. The copy stays in sync and keeps its clients. After an error it is whole in its old store.
func (v *Volume) MoveStore(ctx context.Context, to *stores.Store) error {
	return v.MoveStorePaced(ctx, to, relocate.Progress{Written: new(atomic.Int64)})
}

// MoveStorePaced is MoveStore with a pacer and a count of the bytes.
func (v *Volume) MoveStorePaced(ctx context.Context, to *stores.Store, p relocate.Progress) error {
	if v.Image == nil || v.SnapshotStore == nil || v.UUID().IsZero() {
		return errors.New("the copy is not open")
	}
	if !v.movingStore.CompareAndSwap(false, true) {
		return errors.New("the copy's log is being moved already")
	}
	defer v.movingStore.Store(false)
	if v.Store() == to {
		return nil
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(v.jobs.Context(), func() { cancel(ErrStopped) })()
	result := make(chan error, 1)
	// The volume's stop waits for its jobs, so no successor opens the logs during the move.
	if !v.jobs.Go(func(context.Context) { result <- v.moveStore(ctx, to, p, cancel) }) {
		return ErrStopped
	}
	return <-result
}

func (v *Volume) moveStore(ctx context.Context, to *stores.Store, p relocate.Progress, giveUp context.CancelCauseFunc) error {
	files := []movingFiles{v.changes.MoveTo(to.Changes)}
	if table := v.Image.SumsTable(); table != nil {
		sums := table.MoveTo(to.Sums)
		defer sums.Close()
		files = append(files, sums)
	}
	r := relocate.Running{
		Writers: []relocate.Writer{heldApplier{v}, v.SnapshotStore}, Patience: v.host.PeerTimeout / 2, Alive: v.jobs.Context(),
		Mend: v.mendForMove, Suspect: v.SnapshotStore.Suspect, Fail: v.failUndecided, Resumed: v.resumeInStore,
		Switch: func(m relocate.Moved) <-chan struct{} { return v.switchStore(m, files) },
	}
	for _, f := range files {
		r.Files = append(r.Files, f)
		r.Writers = append(r.Writers, f)
	}
	r.Writers = append(r.Writers, &heldLoop{v: v, giveUp: giveUp}) // last, because the other writers may wait for the loop
	err := relocate.MoveRunning(ctx, relocate.Stores{Set: v.host.Stores, Volume: v.UUID(), From: v.Store(), To: to}, p, r)
	if damage, ok := errors.AsType[*journal.CorruptError](err); ok && damage.Volume != v.UUID() {
		return relocate.BlameSnapshots(err, v.Name(), v.SnapshotStore.Keepers(damage.Seq))
	}
	return err
}

// movingFiles is the move of the checksums, or of the record of changes.
type movingFiles interface {
	relocate.Part
	relocate.Writer
	Switch()
}

// switchStore runs while all writers are held, and waits for no disk.
func (v *Volume) switchStore(m relocate.Moved, files []movingFiles) (unread <-chan struct{}) {
	v.home.Store(m.Store)
	v.log.Store(m.Log)
	v.anchor.Store(m.Anchor)
	v.FreeSpace.MoveTo(m.Store.Space)
	v.Image.ReflinkFrom("")
	for _, f := range files {
		f.Switch()
	}
	return v.SnapshotStore.MoveTo(snapshot.Place{Log: m.OldContents, Fetched: m.Fetched, Space: m.Store.Reclaim, FileSystem: m.Store.Space.Snapshots.FileSystem})
}

func (v *Volume) resumeInStore() {
	st := v.Store()
	v.in.post(replica.Hung{Server: v.host.ID}) // the old store would no longer report the end of a hang
	if !v.host.WriteTwice {
		v.Image.ReflinkFrom(st.LogDir)
	}
	v.saveStampOrFail()
	v.SnapshotStore.MoveViews()
	v.logr.Info("the copy's log, snapshots and checksums have moved", "disk", st.Disk)
}

// failUndecided keeps the loop and the applier from changing a store that the next start may not use.
func (v *Volume) failUndecided(err error) {
	_ = v.writer.Fail(&saved.Store{}, err) // it only adds the batch to err
	v.Applier.Close()
	v.fail("journal", fmt.Errorf("%w: %w", stores.ErrAnchor, err))
}

func (v *Volume) mendForMove(damage *journal.CorruptError) error {
	if damage.Volume != v.UUID() {
		v.SnapshotStore.Suspect(damage)
		return damage
	}
	if !v.transfers.mender.Mend(damage) {
		return fmt.Errorf("no other server has a damaged record of the log: %w", damage)
	}
	return nil
}

// ChangeJournal calls f, which changes the volume's log outside the loop, while that log cannot move to another store.
func (v *Volume) ChangeJournal(f func(*journal.Log) error) error {
	v.logChange.Lock()
	defer v.logChange.Unlock()
	return f(v.log.Load())
}

// heldApplier implements relocate.Writer.
type heldApplier struct{ v *Volume }

func (h heldApplier) Hold(context.Context) bool {
	h.v.Applier.Pause()
	return true
}

func (h heldApplier) Release() { h.v.Applier.Resume() }

// heldLoop implements relocate.Writer for the volume's own log. To the state machine a hold looks like a slow disk.
type heldLoop struct {
	v       *Volume
	giveUp  context.CancelCauseFunc // ends the move
	release chan struct{}
}

// Hold returns true once the loop stands still, and all its batches and votes are durable.
func (h *heldLoop) Hold(ctx context.Context) bool {
	v := h.v
	if !v.logChange.TryLock() {
		return false
	}
	durable, release := make(chan struct{}), make(chan struct{})
	h.release = release
	v.in.call(func() {
		if !clock.IsClosed(release) {
			v.writer.Flush(durable)
			<-release
		}
	})
	select {
	case <-durable:
	case <-ctx.Done():
	}
	if why := v.fault.reason.Load(); why != nil {
		h.giveUp(errors.New("the copy has failed: " + *why))
	} else if ctx.Err() == nil {
		return true
	}
	h.Release()
	return false
}

func (h *heldLoop) Release() {
	close(h.release)
	h.v.logChange.Unlock()
}
