package apply

import (
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the checkpointer, when a redo (journal replay) stands still while the image is in doubt. Does: reads the
// rest of the redo without applying it. Goes to: image.Image.ResolveDoubts.

// resolveDoubts makes a checkpoint possible before the redo ends. On a full disk the redo may need the space that only
// a checkpoint frees.
//
// It does nothing until each remaining record is committed or cut. A record that may be cut cannot prove a block intact.
// Nor can it be left out, because it may have been committed before the crash, and be all that an intact block lacks.
func (a *Applier) resolveDoubts() error {
	a.Pause()
	defer a.Resume()
	a.mu.Lock()
	committed := a.target
	a.mu.Unlock()
	to := record.Seq(a.redoTo.Load())
	if to == 0 {
		return nil
	}
	if log := a.log(); log != nil && log.Last().Seq == to-1 { // after Cut, the redo ends with a record that is yet to come
		to--
	}
	if committed < to {
		return nil
	}
	return a.img.ResolveDoubts(func(visit func(*image.Change)) error {
		err := a.lookAhead(to, visit)
		if _, damaged := errors.AsType[*journal.CorruptError](err); damaged || errors.Is(err, record.ErrCorrupt) {
			return nil // the redo needs a peer anyway, which can also repair the blocks that have not matched so far
		}
		return err
	})
}

// lookAhead calls visit with the changes of the unapplied records through to. It stops at the first unreadable record.
func (a *Applier) lookAhead(to record.Seq, visit func(*image.Change)) error {
	for from := a.Applied() + 1; from <= to; {
		recs, own, err := a.read(from, to)
		err = errors.Join(err, visitChanges(recs, visit))
		from += record.Seq(len(recs))
		a.free(recs, own)
		clear(recs)
		if err != nil {
			return err
		}
	}
	return nil
}

// visitChanges calls visit with the effect of each record on the image. A resize zeroes all beyond the new size.
func visitChanges(recs []*record.Record, visit func(*image.Change)) error {
	for _, rec := range recs {
		switch {
		case rec.Kind == record.KindWrite:
			data, err := rec.Payload(nil)
			if err != nil {
				return err
			}
			visit(&image.Change{Kind: rec.Kind, Off: rec.Offset, Len: rec.Length, Data: data})
		case rec.Kind == record.KindResize:
			visit(&image.Change{Kind: record.KindZero, Off: rec.Length, Len: record.MaxSize - rec.Length})
		case rec.Kind.ChangesImage():
			visit(&image.Change{Kind: rec.Kind, Off: rec.Offset, Len: rec.Length})
		}
	}
	return nil
}
