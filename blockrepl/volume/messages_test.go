package volume

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A slave that clients waited for was slowed down like one that catches up, when their
// requests were so large that the first ones had left the ring.
func TestOnlyCommittedRecordsYieldToClientIO(t *testing.T) {
	server, b := pacer.NewServer(func() time.Duration { return 1 }), record.MustServerID("b")
	v := &Volume{activity: activity{catchUp: server.NewVolume(nil).NewCatchUp()}}
	v.ring.Budget = apply.NewBudget(1 << 20)
	v.published.roster.Store(new(roster.Roster))
	v.published.commit.Store(10)
	server.Read()
	l := peerAdapter{v}
	for seq := record.Seq(1); seq < 10; seq++ { // they fill its window
		l.CatchUpDelay(b, seq)
	}
	if committed, next := l.CatchUpDelay(b, 10), l.CatchUpDelay(b, 11); committed == 0 || next != 0 {
		t.Errorf("record 10, committed, waits %v; 11 waits %v", committed, next)
	}
	rec := record.NewWrite(0, record.Alloc(512))
	rec.Volume = record.VolumeID{1}
	rec.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, record.Pos{Seq: 9, Sum: 1}, 1)
	v.ring.Add([]*record.Record{rec}, 0)
	if d := l.CatchUpDelay(b, 10); d != 0 {
		t.Errorf("a record of the ring waits %v", d)
	}
}

func TestRankOfACopyFollowsWhatTheVolumeLacks(t *testing.T) {
	a, b, c, d := record.MustServerID("a"), record.MustServerID("b"), record.MustServerID("c"), record.MustServerID("d")
	for name, x := range map[string]struct {
		inSync int // of a, b and c
		role   roster.Role
		move   roster.Move
		want   pacer.Rank
	}{
		"one copy is left":     {1, roster.Copy, roster.Move{}, pacer.LastCopy},
		"two are left":         {2, roster.Copy, roster.Move{From: c, To: d, Cause: roster.Heal}, pacer.Heal},
		"a server is drained":  {3, roster.Copy, roster.Move{From: c, To: d, Cause: roster.Drain}, pacer.Drain},
		"and has failed since": {2, roster.Copy, roster.Move{From: c, To: d, Cause: roster.Drain}, pacer.Heal},
		"an asynchronous copy": {3, roster.Async, roster.Move{}, pacer.Drain},
	} {
		r := &roster.Roster{Healing: roster.Healing{Move: x.move}}
		for i, id := range []record.ServerID{a, b, c} {
			r.Members = append(r.Members, roster.Member{Server: roster.Server{ID: id}, Role: roster.Copy})
			if i < x.inSync {
				r.InSync = append(r.InSync, roster.Server{ID: id})
			}
		}
		r.Members = append(r.Members, roster.Member{Server: roster.Server{ID: d}, Role: x.role})
		if got := rankOf(r, d); got != x.want {
			t.Errorf("%s: rank %d, want %d", name, got, x.want)
		}
	}
}
