package server

import (
	"bytes"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/timeline"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
)

// The servers take automatic bookmarks and retain the records between them. The next master continues.
func TestHistoryShowsEachMomentOfItsTime(t *testing.T) {
	inBubble(t, 3, patient, func(t *testing.T, c *cluster) {
		c.volume.History = 20 * time.Minute
		r := seeded(t)
		c.start(0, 1, 2)
		c.awaitHealthy(0, 1, 2)
		master := 0
		cl := c.connect(master, "db1")
		held := make([]byte, c.volume.Size)
		var states []state
		for minute := range 55 {
			if minute == 30 {
				c.kill(0)
				master = 1
				if p, err := c.promote(1, replica.Promote{OldMasterDead: true}); err != nil || !p.Allowed {
					t.Fatalf("promote: %+v, %v", p, err)
				}
				cl = c.connect(master, "db1")
				c.start(0)
			}
			p := noise(r, 512*(1+r.IntN(60)))
			off := 512 * r.IntN((len(held)-len(p))/512)
			cl.write(int64(off), p)
			copy(held[off:], p)
			states = append(states, state{since: time.Now(), held: bytes.Clone(held)})
			time.Sleep(time.Minute)
		}
		c.awaitHealthy(0, 1, 2)
		for i := range 3 {
			h := c.vol(i).timeline.History()
			if h == nil || h.WantedSeconds != 20*60 || time.Since(h.Since) < 20*time.Minute || time.Since(h.Since) > 32*time.Minute || !h.ExactSince.Equal(h.Since) {
				t.Fatalf("server %s has history %+v at %v", c.addrs[i].ID, h, time.Now())
			}
			for ago := range 20 {
				s := &states[len(states)-1-ago]
				c.wantMoment(i, fmt.Sprintf("-%ds", ago*60+59), s, "")
			}
		}
		if err := c.vol(2).timeline.SetHistory(t.Context(), 0); err != nil {
			t.Fatal(err)
		}
		for i := range 3 {
			c.await(i, "without history", func(VolumeStatus) bool {
				v := c.vol(i)
				return len(v.timeline.Bookmarks()) == 0 && v.timeline.History() == nil && v.Journal().Last().Seq-v.Journal().First() < 20
			})
		}
		cl.write(0, held[:512])
		time.Sleep(15 * time.Minute)
		if n := len(c.vol(master).timeline.Bookmarks()); n != 0 {
			t.Errorf("%d bookmarks are taken though nobody wants history", n)
		}
	})
}

// Bug: after a short lack of room one could go back to no moment until the next automatic bookmark was due.
func TestHistoryResumesWhenThereIsRoomAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		const reserve = 1 << 20
		var free atomic.Int64 // on b's disk
		free.Store(1 << 40)
		c.volume.History = time.Hour
		c.change = func(o *Options) {
			patient(o)
			o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
				if j.ReserveBytes = reserve; o.ID == c.addrs[1].ID {
					j.FreeBytes = func() (int64, error) { return free.Load(), nil }
				}
				return journal.Open(j)
			}
		}
		c.start(0, 1)
		cl := c.connect(0, "db1")
		cl.write(0, []byte("old"))
		exact := func(i int) bool { h := c.vol(i).timeline.History(); return h != nil && !h.ExactSince.IsZero() }
		c.await(1, "with history", func(VolumeStatus) bool { return exact(1) })
		free.Store(8 * reserve / 2)
		c.await(1, "without room for history", func(VolumeStatus) bool { return !exact(1) })
		time.Sleep(time.Minute)
		if exact(1) {
			t.Error("history goes on without room")
		}
		free.Store(1 << 40)
		began := time.Now()
		c.await(1, "with history again", func(VolumeStatus) bool { return exact(1) })
		t.Logf("after %v", time.Since(began))
		time.Sleep(5 * time.Minute)
		for i := range 2 {
			if n := len(c.vol(i).timeline.Bookmarks()); n > 2 {
				t.Errorf("server %d has %d bookmarks", i, n)
			}
		}
	})
}

// The state machine counts the records that a start finds as kept for servers that are away: a long history
// must not look as if one of them lacked all of it.
func TestRestartCountsHistoryForNoOtherServer(t *testing.T) {
	inBubble(t, 2, patient, func(t *testing.T, c *cluster) {
		c.volume.Keep, c.volume.History = 1<<20, time.Hour
		r := seeded(t)
		c.start(0, 1)
		cl := c.connect(0, "db1")
		c.await(0, "with history", func(VolumeStatus) bool { return len(c.vol(0).timeline.Bookmarks()) > 0 })
		early := noise(r, 64<<10)
		cl.write(0, early)
		seq := c.vol(0).published.commit.Load()
		for range 100 {
			cl.write(0, noise(r, 64<<10))
		}
		cl.Close()
		c.stop(1, false)
		c.stop(0, false)
		c.offline(0, func(log *journal.Log) {
			start, _, err := datadir.LoadSaved(log)
			if err != nil {
				t.Fatal(err)
			}
			all := start.Bytes
			if err := timeline.HideHistory(log, &start); err != nil || all < 6<<20 || start.Bytes < 2<<20 || start.Bytes > 2<<20+128<<10 || uint64(start.First) < seq+50 {
				t.Errorf("of %d bytes of records %d are reported, from number %d on; %v", all, start.Bytes, start.First, err)
			}
		})
		c.start(0, 1)
		c.awaitHealthy(0, 1)
		c.wantMoment(0, fmt.Sprint(seq), &state{seq: seq, held: append(early, make([]byte, int(c.volume.Size)-len(early))...)}, "")
	})
}
