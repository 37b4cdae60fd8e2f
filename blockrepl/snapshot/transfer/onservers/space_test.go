package travel_test

import (
	"sync/atomic"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: a server dropped snapshots and stopped writes, but kept its record of changes, however large that was.
func TestFullServerFreesItsRecordOfChanges(t *testing.T) {
	var free atomic.Int64
	free.Store(1 << 40)
	inLab(t, func(c *servertest.Cluster) {
		c.Change = func(o *server.Options) {
			open := o.OpenJournal
			o.OpenJournal = func(o journal.Options) (*journal.Journal, error) {
				o.FreeBytes = func() (int64, error) { return free.Load(), nil }
				return open(o)
			}
		}
	}, func(l *lab) {
		r := l.Vol(0).ChangeRecord()
		l.Must(nil, r.Inherit(t.Context(), changes.Inheritance{Through: 1, Entries: func(yield func(changes.Entry, error) bool) {
			for n := int64(0); n < 1<<20 && yield(changes.Entry{Extent: record.Extent{Lo: n << 13, Hi: n<<13 + blockBytes}, Seq: 1}, nil); n++ {
			}
		}}))
		if r.Bytes() < 1<<20 {
			l.T.Fatalf("the record has only %d bytes", r.Bytes())
		}
		free.Store(64 << 20)
		l.Await(0, "without the record", func(client.VolumeStatus) bool { return r.Bytes() == 0 })
	})
}
