package journal

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestHeadersAreReadAcrossSegmentsWithoutPayloads(t *testing.T) {
	fs := vfs.NewMem()
	l := mustLog(t, mustOpen(t, largeOptions(t, fs)), vol1)
	recs := chain(vol1, record.Pos{}, headersAhead+50, 20)
	mustWrite(t, l, Batch{Records: recs})
	kept := recs[:headersAhead+10]
	after := kept[len(kept)-1].Pos()
	more := chainOf(vol1, after, 5, 8<<10, 2)
	mustWrite(t, l, Batch{Cut: &Cut{After: after, Quarantine: "x", Reason: "test"}})
	mustWrite(t, l, Batch{Records: more})
	spoilPayload(t, fs, l, more[1].Seq)
	want := append(kept[2:len(kept):len(kept)], more...)
	next := 0
	err := l.Headers(3, 1<<40, func(h *record.Header) error {
		if next >= len(want) || *h != want[next].Header {
			t.Fatalf("header %d is of %v", next, h.Pos())
		}
		next++
		return nil
	})
	if err != nil || next != len(want) {
		t.Errorf("%d headers, want %d; %v", next, len(want), err)
	}
	if h, err := l.Header(more[1].Seq); err != nil || h != more[1].Header {
		t.Errorf("header of a record with a damaged payload: %v, %v", h, err)
	}
	if err := l.Trim(10); err != nil {
		t.Fatal(err)
	}
	if err := l.Headers(10, 20, func(*record.Header) error { return nil }); !errors.Is(err, ErrTrimmed) {
		t.Errorf("headers of trimmed records: %v", err)
	}
	if _, err := l.Header(1 << 40); !errors.Is(err, ErrNotYet) {
		t.Errorf("header of a record that is not there: %v", err)
	}
}
