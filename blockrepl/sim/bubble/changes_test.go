package bubble

import (
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// checkChanges compares the record of changes of a machine that is off with its journal. Asked for the changes since
// the record before it, the record of changes must name the bytes of each applied record, or refuse.
func (m *machine) checkChanges(l *journal.Log) error {
	hard, _, err := datadir.LoadHard(l)
	if err != nil {
		return err
	}
	store := changes.NewStore(datadirtest.Files{FS: m.mem}, datadir.ChangesDir(dataDir))
	noted := store.Open(changes.Options{ID: l.Volume, Applied: hard.Checkpoint, Last: l.Last().Seq})
	from := max(l.First(), noted.Origin()+1)
	if from > hard.Checkpoint {
		return nil
	}
	view, err := noted.Since(from - 1)
	if exUnknownChanges.when(errors.Is(err, changes.ErrUnknown)) {
		return nil
	}
	defer view.Close()
	return l.Headers(from, hard.Checkpoint, func(h *record.Header) error {
		if !h.Kind.ChangesImage() {
			return nil
		}
		named := h.Offset
		for e, err := range view.Entries(h.Offset, h.Offset+h.Length) {
			if exUnknownChanges.when(err != nil) {
				return nil
			}
			if e.Lo <= named && e.Seq >= h.Seq {
				named = e.Hi
			}
		}
		if named < h.Offset+h.Length {
			return fmt.Errorf("the record of changes omits byte %d of record %d", named, h.Seq)
		}
		return nil
	})
}
