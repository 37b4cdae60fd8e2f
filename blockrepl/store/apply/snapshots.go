package apply

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the applier. Does: passes on each snapshot, and each change before it reaches the image. Goes
// to: package snapshot, which makes the old contents durable before it returns.

const (
	// largeWrite is the length from which a batch of BytesMax has too few writes to share the syncs of their old contents.
	largeWrite = 128 << 10
	// savingBytesMax replaces BytesMax for such writes. It is what package snapshot saves with one sync, plus the headers.
	savingBytesMax = 4<<20 + RecordsMax*record.HeaderSize
)

// batchBytes returns the limit of the next batch, in bytes.
func (a *Applier) batchBytes() int64 {
	if a.savingLarge {
		return savingBytesMax
	}
	return BytesMax
}

// willSaveLarge reports whether rec is a large write whose old contents must be saved. A compressed write does not count,
// because a longer batch of them would outgrow the scratch memory.
func (a *Applier) willSaveLarge(rec *record.Record) bool {
	return a.snapshotStore != nil && rec.Codec == record.CodecNone && rec.Stored >= largeWrite && a.snapshotStore.WillSave(rec.Extent())
}

// keep saves the old contents that a.changes will overwrite. from is the first record of the batch.
func (a *Applier) keep(from record.Seq) *failure {
	if a.snapshotStore == nil || len(a.changes) == 0 {
		return nil
	}
	return snapshotStoreFailed(a.snapshotStore.Keep(from, a.changes))
}

// snapshot takes, updates or removes a snapshot if rec is a snapshot record.
func (a *Applier) snapshot(rec *record.Record) *failure {
	b := writers.CommandOf(rec)
	switch {
	case b == nil || a.snapshotStore == nil:
		return nil
	case b.Remove && b.Name == snapshot.NoHistory:
		return snapshotStoreFailed(a.snapshotStore.Forgo(rec.Seq))
	case b.Remove && b.UnlessHeld:
		return snapshotStoreFailed(a.snapshotStore.RemoveUnlessHeld(b.Name, rec.Seq))
	case b.Remove:
		return snapshotStoreFailed(a.snapshotStore.Remove(b.Name, rec.Seq))
	case b.Existing != "":
		return snapshotStoreFailed(a.snapshotStore.SetHold(b.Existing, b.Hold, b.AdminHold, rec.Seq))
	case b.Done:
		return snapshotStoreFailed(a.snapshotStore.Arrived(b.Name, rec.Seq))
	}
	defer a.prefetch.again(rec.Seq)
	return snapshotStoreFailed(a.snapshotStore.Take(snapshot.Snapshot{Name: b.Name, Seq: rec.Seq, Time: cmp.Or(b.Taken, rec.Time), Left: b.Keep, Back: b.RollbackTo, Hold: b.Hold, AdminHold: b.AdminHold, Source: b.Source}))
}

// removeSnapshotsEarly carries out early the removals and releases of snapshots among the committed records from..to. A
// write that waits for space would otherwise block the very command that frees that space.
// Applying these records again later changes nothing.
func (a *Applier) removeSnapshotsEarly(from, to record.Seq) {
	var marks []record.Seq
	err := a.log().Headers(max(from, a.ahead+1), to, func(h *record.Header) error {
		if h.Kind == record.KindMark {
			marks = append(marks, h.Seq)
		}
		return nil
	})
	for _, seq := range marks {
		rec, unreadable := a.log().Get(seq)
		if unreadable != nil {
			return
		}
		if b := writers.CommandOf(rec); b != nil && (b.Remove && b.Name != snapshot.NoHistory || b.Existing != "") {
			if a.snapshot(rec) != nil {
				return
			}
			a.v.AppliedEarly(seq)
		}
	}
	if err == nil {
		a.ahead = to
	}
}

func snapshotStoreFailed(err error) *failure {
	if err == nil {
		return nil
	}
	if e := (*image.Error)(nil); errors.As(err, &e) || errors.Is(err, image.ErrNoSpace) {
		return &failure{"image", err}
	}
	return &failure{"journal", fmt.Errorf("snapshots: %w", err)}
}
