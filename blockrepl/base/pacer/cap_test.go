package pacer

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestCapSpacesCopiesAndSavesUpNothing(t *testing.T) {
	var now time.Duration
	s := NewServer(func() time.Duration { return now })
	s.Cap(2 << 20)
	for range 2 {
		for i := range time.Duration(3) {
			if got := s.Reserve(4 << 20); got != 2*i*time.Second {
				t.Errorf("copy %d waits %v", i, got)
			}
		}
		now += time.Hour
	}
}

func TestCatchUpKeepsToTheCapUnlessClientsWrite(t *testing.T) {
	var now time.Duration
	s := NewServer(func() time.Duration { return now })
	s.Cap(1 << 20)
	c, peer := s.NewVolume(nil).NewCatchUp(), record.MustServerID("b")
	for seq := record.Seq(1); seq <= 10; {
		wait := c.Delay(peer, Heal, seq, 1<<20)
		now += wait
		if wait == 0 {
			c.Acknowledged(peer, seq)
			seq++
		}
	}
	if now != 9*time.Second {
		t.Errorf("the tenth MiB leaves after %v", now)
	}
	c.Wrote(1 << 20)
	if wait := c.Delay(peer, Heal, 11, 1<<20); wait != 0 {
		t.Errorf("the clients' writes wait %v for the cap, so the copy would never catch up", wait)
	}
}
