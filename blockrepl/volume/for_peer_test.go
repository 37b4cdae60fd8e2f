package volume

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A slave that clients waited for was slowed down like one that catches up, when their
// requests were so large that the first ones had left the ring.
func TestOnlyCommittedRecordsYieldToClientIO(t *testing.T) {
	v := &Volume{host: &Host{Config: Config{Clock: func() replica.Time { return 1 }}}, activity: activity{catchUp: peer.NewCatchUpLimit()}}
	v.ring.Budget = apply.NewBudget(1<<20, 1)
	v.activity.lastWriteAt.Store(1)
	v.published.commit.Store(10)
	for v.activity.catchUp.Delay(time.Now()) == 0 { // its burst
	}
	l := peerAdapter{v}
	if l.CatchUpDelay(10) == 0 || l.CatchUpDelay(11) != 0 {
		t.Errorf("record 10, committed, waits %v; 11 waits %v", l.CatchUpDelay(10), l.CatchUpDelay(11))
	}
	rec := record.NewWrite(0, record.Alloc(512))
	rec.Volume = record.VolumeID{1}
	rec.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, record.Pos{Seq: 9, Sum: 1}, 1)
	v.ring.Add([]*record.Record{rec}, 0)
	if d := l.CatchUpDelay(10); d != 0 {
		t.Errorf("a record of the ring waits %v", d)
	}
}
