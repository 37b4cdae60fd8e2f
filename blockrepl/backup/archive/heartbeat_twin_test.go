package archive

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: a machine and its copy that counted their heartbeats in lockstep each took the other's for its own.
func TestTwinWithTheSameRunAndCountIsNoticed(t *testing.T) {
	s, now := storetest.NewMemoryStore(), time.Unix(1e9, 1)
	first, last := NewHeartbeatWriter(s, nil, record.Incarnation{1}), NewHeartbeatWriter(s, nil, record.Incarnation{1})
	last.run = first.run
	writers := []*HeartbeatWriter{first, last}
	for i, w := range writers {
		if err := w.Put(t.Context(), now.Add(time.Duration(i)), []HeartbeatEntry{{Number: 5}}); err != nil {
			t.Fatal(err)
		}
	}
	for i, w := range writers {
		w.CheckTwin(t.Context())
		if want := w == first; w.WasCopied() != want || w.SuspectsTwin() != want {
			t.Errorf("writer %d: got %t and %t, want %t", i, w.WasCopied(), w.SuspectsTwin(), want)
		}
	}
}
