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
	for name, read := range map[string]func(*Log) (any, error){
		"Get":      func(l *Log) (any, error) { return l.Get(2) },
		"Header":   func(l *Log) (any, error) { return l.Header(2) },
		"Position": func(l *Log) (any, error) { return l.Position(2) },
		"Read":     func(l *Log) (any, error) { return l.Read(2, 2, 1, func(*record.Record) error { return nil }) },
	} {
		l := mustLog(t, mustOpen(t, options(t, vfs.NewMem())), vol1)
		mustWrite(t, l, Batch{Records: kept})
		written := make(chan error, 1)
		go func() { written <- await(l.Write(Batch{Cut: &Cut{After: kept[0].Pos()}, Records: others})) }()
		for len(written) == 0 && !t.Failed() {
			if _, err := read(l); err != nil && !errors.Is(err, ErrNotYet) {
				t.Errorf("%s beside the cut: %v", name, err)
			}
		}
		noError(t, <-written)
	}
}
