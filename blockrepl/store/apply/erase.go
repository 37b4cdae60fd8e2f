package apply

import (
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the applier, with trims and writes of zeroes. Does: applies them a part at a time while the disk has no
// space to save all their old contents for snapshots (snapshot.Store.Tight). Goes to: package snapshot and the image,
// alternately.

// holeLeast is the shortest write of zeroes, in bytes, for which a hole is punched when space is tight.
const holeLeast = 64 << 10

// erasure is the progress of a batch that trims or zeroes blocks. It is kept when the batch runs out of space and is
// retried, because a half-changed (torn) image accepts only the same change again.
type erasure struct {
	tight bool  // space is tight, so this batch frees its blocks a part at a time
	again bool  // the batch may be partly in the image, so a retry must not change tight
	done  int64 // the bytes of a large record that are already erased
	torn  int64 // the length of the part after done if erasing it has begun, or 0
}

func erases(rec *record.Record) bool {
	return rec.Kind == record.KindTrim || rec.Kind == record.KindZero
}

// limitErasing returns the prefix of recs that forms the next batch. If disk space is tight, the batch trims or zeroes
// at most snapshot.PartBytes, or is a single record.
func (a *Applier) limitErasing(recs []*record.Record) []*record.Record {
	if !a.erasure.again {
		var erasing []image.Change
		for _, rec := range recs {
			if a.snapshotStore != nil && erases(rec) {
				erasing = append(erasing, image.Change{Kind: rec.Kind, Off: rec.Offset, Len: rec.Length})
			}
		}
		a.erasure = erasure{tight: len(erasing) > 0 && a.snapshotStore.Tight(erasing)}
	}
	if !a.erasure.tight {
		return recs
	}
	bytes := int64(0)
	for i, rec := range recs {
		if erases(rec) {
			bytes += rec.Length
		}
		if bytes > snapshot.PartBytes {
			return recs[:max(1, i)]
		}
	}
	return recs
}

// kindOf returns how a record changes the image. While space is tight, a long write of zeroes becomes a trim, so that
// it frees its blocks.
func (a *Applier) kindOf(rec *record.Record) record.Kind {
	if a.erasure.tight && rec.Kind == record.KindZero && rec.Length >= holeLeast {
		return record.KindTrim
	}
	return rec.Kind
}

// change saves the old contents of a.changes, and applies them. from is the first record of the batch.
func (a *Applier) change(from record.Seq) *failure {
	var failed *failure
	if c := a.changes; a.erasure.tight && len(c) == 1 && c[0].Kind == record.KindTrim && c[0].Len > snapshot.PartBytes {
		failed = a.eraseInParts(from, record.Extent{Lo: c[0].Off, Hi: c[0].Off + c[0].Len})
	} else {
		failed = a.keepAndFlush(from)
	}
	if failed == nil {
		a.erasure = erasure{}
	}
	return failed
}

func (a *Applier) keepAndFlush(from record.Seq) *failure {
	if failed := a.keep(from); failed != nil {
		return failed
	}
	a.erasure.again = true
	return a.flush()
}

// eraseInParts applies the trim of record seq a part at a time, and resumes where an earlier call stopped. Readers of
// the erased parts wait until all are done, so that none sees half a record.
func (a *Applier) eraseInParts(seq record.Seq, x record.Extent) *failure {
	for e := &a.erasure; e.done < x.Len(); e.done, e.torn = e.done+e.torn, 0 {
		part := record.Extent{Lo: x.Lo + e.done, Hi: x.Lo + e.done + e.torn}
		if e.torn == 0 {
			var err error
			if part, err = a.snapshotStore.Part(record.Extent{Lo: part.Lo, Hi: x.Hi}); err != nil {
				return snapshotStoreFailed(err)
			}
		}
		a.changes = append(a.changes[:0], image.Change{Kind: record.KindTrim, Off: part.Lo, Len: part.Len()})
		if failed := a.keep(seq); failed != nil {
			return failed
		}
		e.again = true
		e.torn = part.Len()
		a.img.Withhold(record.Extent{Lo: x.Lo, Hi: part.Hi})
		if failed := a.flush(); failed != nil {
			return failed
		}
	}
	a.img.Withhold(record.Extent{})
	return nil
}
