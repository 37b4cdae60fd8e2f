package journal

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A batch above BatchBytes reaches pebble in parts, so its cut takes effect there long before Write returns.
func TestReaderTakesNoConcurrentCutForDamage(t *testing.T) {
	const recordBytes = 8 << 10
	kept := chain(vol1, record.Pos{}, 3, 100)
	others := chain(vol1, kept[0].Pos(), 2*BatchBytes/recordBytes, recordBytes)
	for range 3 {
		l := mustLog(t, mustOpen(t, options(t, vfs.NewMem())), vol1)
		mustWrite(t, l, Batch{Records: kept})
		written := make(chan error, 1)
		go func() { written <- await(l.Write(Batch{Cut: &Cut{After: kept[0].Pos()}, Records: others})) }()
		for len(written) == 0 && !t.Failed() {
			_, err := l.Read(2, 2, 1, func(r *record.Record) error { r.Free(); return nil })
			if err != nil && !errors.Is(err, ErrNotYet) {
				t.Errorf("a read beside the cut: %v", err)
			}
		}
		noError(t, <-written)
	}
}
