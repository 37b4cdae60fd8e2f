package tail

import (
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestWindowIsBoundedAndReturnsRecordsInOrder(t *testing.T) {
	for name, c := range map[string]struct{ size, want int }{
		"small": {100, recordsMax}, "large": {1 << 20, bytesMax >> 20}, "huge": {bytesMax + 1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			var w Window
			raw := make([]byte, c.size)
			const last = recordsMax + 100
			for seq := record.Seq(last); seq > 2; seq-- { // the lowest come last, and are needed first
				w.Keep(&record.Record{Header: record.Header{Seq: seq}, Raw: raw})
				w.Keep(&record.Record{Header: record.Header{Seq: seq}, Raw: raw}) // twice
				if w.Len() > c.want {
					t.Fatalf("%d records are held, want at most %d", w.Len(), c.want)
				}
			}
			if first, _ := w.First(); first != 3 || w.Len() != c.want {
				t.Fatalf("%d records are held from %d on, want %d from 3", w.Len(), first, c.want)
			}
			if w.Take(2) != nil {
				t.Error("a record is given that did not come")
			}
			for seq := record.Seq(3); !w.Empty(); seq++ {
				if rec := w.Take(seq); rec == nil || rec.Seq != seq {
					t.Fatalf("got %v for %d", rec, seq)
				}
			}
			if w.bytes != 0 {
				t.Errorf("an empty window counts %d bytes", w.bytes)
			}
		})
	}
}
