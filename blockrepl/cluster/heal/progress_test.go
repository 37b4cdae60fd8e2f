package heal

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// resync lets the resync of c advance for d, and returns the last decision.
func (s *stage) resync(d time.Duration) (last Decision) {
	s.status.Peers[1].State = health.Resync
	for end := s.now + d; s.now < end; {
		s.reply.Resyncs = &Resyncs{Work: int64(s.now)}
		last = s.run(time.Second, time.Second)
	}
	return last
}

func (s *stage) reconnect(name string) {
	s.links[id(name)] = directory.Link{Session: s.links[id(name)].Session + 1}
}

func TestCatchUpIsProgressOnlyWhileTheLagShrinks(t *testing.T) {
	for written, replaced := range map[record.Seq]bool{9: false, 10: true, 11: true} {
		s := newStage(t)
		c := &s.status.Peers[1]
		c.State, s.status.Last = health.CatchUp, 1e6
		var d Decision
		for s.now < time.Hour {
			s.status.Last, c.Durable, c.Applied = s.status.Last+written, c.Durable+10, c.Applied+10
			s.now += time.Minute
			d = s.run(0, 0)
		}
		if s.now += time.Minute; (s.run(0, 0).Action == Start) != replaced {
			t.Errorf("%d records written for each 10 received: got %+v, want replaced = %v", written, d, replaced)
		}
	}
}

func TestStatusNamesAResyncThatOutlastsHealAfter(t *testing.T) {
	s := newStage(t)
	s.want(s.resync(59*time.Minute), Idle, 0)
	s.resync(2 * time.Minute)
	if m := s.h.led[s.ID()].report(); m == nil || m.State != client.MoveBlocked || !strings.Contains(m.Reason, "c is still catching up") || m.Next == "" {
		t.Errorf("the status has %+v", m)
	}
}

func TestStatusNamesASlowNewMember(t *testing.T) {
	s := newStage(t)
	s.status.Config.Move = roster.Move{From: id("b"), To: id("c"), Cause: roster.Balance}
	if d := s.resync(slowAfter + time.Minute); d.Action != Continue || !strings.Contains(d.Why, "c has been copying for 11m") {
		t.Errorf("got %+v", d)
	}
}

func TestSteadyResyncIsSparedAfterEarlierReboots(t *testing.T) {
	s := newStage(t)
	for range relapsesMax {
		s.resync(10 * time.Minute)
		s.reconnect("c")
	}
	if d := s.resync(45 * time.Minute); d.Action == Start {
		t.Errorf("a steady resync is given up: %+v", d)
	}
	s.reconnect("c") // so it is a crash loop after all, with long lives
	s.want(s.resync(time.Minute), Start, 0)
}
