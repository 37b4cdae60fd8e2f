package volume

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestLinkWaitsOnlyOnceForAHungReadAndGetsItsResultLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l linkReads
		disk, ready := make(chan []*record.Record), make(chan struct{})
		read := func() ([]*record.Record, error) {
			return l.Read(linkReadKey{From: 7}, func() ([]*record.Record, error) { return <-disk, nil }, func() { close(ready) })
		}
		began := time.Now()
		for range 3 {
			if _, err := read(); !errors.Is(err, journal.ErrNotYet) || time.Since(began) != linkPatience {
				t.Fatalf("got %v after %v", err, time.Since(began))
			}
		}
		disk <- make([]*record.Record, 2)
		<-ready
		if recs, err := read(); len(recs) != 2 || err != nil || len(l.reads) > 0 {
			t.Errorf("got %d records and %v; %d reads are kept", len(recs), err, len(l.reads))
		}
	})
}
