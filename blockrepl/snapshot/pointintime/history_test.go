package pointintime_test

import (
	"bytes"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
)

// The servers take automatic snapshots and retain the records between them. The next master continues.
func TestHistoryShowsEveryMomentInItsWindow(t *testing.T) {
	servertest.InBubble(t, 3, servertest.Patient, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.History = 20 * time.Minute
		r := servertest.Seeded(t)
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		master := 0
		cl := c.Connect(master, "db1")
		held := make([]byte, c.Volume.Size)
		var states []state
		for minute := range 55 {
			if minute == 30 {
				c.Kill(0)
				master = 1
				if p, err := c.Promote(1, replica.Promote{OldMasterDead: true}); err != nil || !p.Allowed {
					t.Fatalf("promote: %+v, %v", p, err)
				}
				cl = c.Connect(master, "db1")
				c.Start(0)
			}
			p := servertest.Noise(r, 512*(1+r.IntN(60)))
			off := 512 * r.IntN((len(held)-len(p))/512)
			cl.Write(int64(off), p)
			copy(held[off:], p)
			states = append(states, state{since: time.Now(), held: bytes.Clone(held)})
			time.Sleep(time.Minute)
		}
		c.AwaitHealthy(0, 1, 2)
		for i := range 3 {
			h := c.Vol(i).PointInTime().History()
			if h == nil || h.WantedSeconds != 20*60 || time.Since(h.Since) < 20*time.Minute || time.Since(h.Since) > 32*time.Minute || !h.ExactSince.Equal(h.Since) {
				t.Fatalf("server %s has history %+v at %v", c.Addrs[i].ID, h, time.Now())
			}
			for ago := range 20 {
				s := &states[len(states)-1-ago]
				wantMoment(c, i, fmt.Sprintf("-%ds", ago*60+59), s, "")
			}
		}
		if err := c.Vol(2).PointInTime().SetHistory(t.Context(), 0); err != nil {
			t.Fatal(err)
		}
		for i := range 3 {
			c.Await(i, "without history", func(client.VolumeStatus) bool {
				v := c.Vol(i)
				return len(v.PointInTime().Snapshots()) == 0 && v.PointInTime().History() == nil && v.Journal().Last().Seq-v.Journal().First() < 20
			})
		}
		cl.Write(0, held[:512])
		time.Sleep(15 * time.Minute)
		if n := len(c.Vol(master).PointInTime().Snapshots()); n != 0 {
			t.Errorf("%d snapshots are taken though nobody wants history", n)
		}
	})
}

// Bug: after a short lack of space one could go back to no moment until the next automatic snapshot was due.
func TestHistoryResumesWhenSpaceIsFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 2, nil)
		const reserve = 1 << 20
		var free atomic.Int64 // on b's disk
		free.Store(1 << 40)
		c.Volume.History = time.Hour
		c.Change = func(o *server.Options) {
			servertest.Patient(o)
			o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
				if j.ReserveBytes = reserve; o.ID == c.Addrs[1].ID {
					j.FreeBytes = func() (int64, error) { return free.Load(), nil }
				}
				return journal.Open(j)
			}
		}
		c.Start(0, 1)
		cl := c.Connect(0, "db1")
		cl.Write(0, []byte("old"))
		exact := func(i int) bool { h := c.Vol(i).PointInTime().History(); return h != nil && !h.ExactSince.IsZero() }
		c.Await(1, "with history", func(client.VolumeStatus) bool { return exact(1) })
		cl.Write(0, servertest.Noise(servertest.Seeded(t), 64<<10)) // a history that takes nothing would stay
		free.Store(8 * reserve / 2)
		c.Await(1, "without space for history", func(client.VolumeStatus) bool { return !exact(1) })
		time.Sleep(time.Minute)
		if exact(1) {
			t.Error("history continues without space")
		}
		free.Store(1 << 40)
		began := time.Now()
		c.Await(1, "with history again", func(client.VolumeStatus) bool { return exact(1) })
		t.Logf("after %v", time.Since(began))
		time.Sleep(5 * time.Minute)
		for i := range 2 {
			if n := len(c.Vol(i).PointInTime().Snapshots()); n > 2 {
				t.Errorf("server %d has %d snapshots", i, n)
			}
		}
	})
}

// The state machine counts the records that a start finds as kept for servers that are away: a long history
// must not look as if one of them lacked all of it.
func TestRestartDoesNotCountHistoryAsPeerBacklog(t *testing.T) {
	servertest.InBubble(t, 2, servertest.Patient, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Keep, c.Volume.History = 1<<20, time.Hour
		r := servertest.Seeded(t)
		c.Start(0, 1)
		cl := c.Connect(0, "db1")
		c.Await(0, "with history", func(client.VolumeStatus) bool { return len(c.Vol(0).PointInTime().Snapshots()) > 0 })
		early := servertest.Noise(r, 64<<10)
		cl.Write(0, early)
		seq := uint64(c.Vol(0).State().Committed)
		for range 100 {
			cl.Write(0, servertest.Noise(r, 64<<10))
		}
		cl.Close()
		c.Stop(1, false)
		c.Stop(0, false)
		offline(c, 0, func(log *journal.Log) {
			start, _, err := datadir.LoadSaved(log)
			if err != nil {
				t.Fatal(err)
			}
			all := start.Bytes
			if err := pointintime.HideHistory(log, &start); err != nil || all < 6<<20 || start.Bytes < 2<<20 || start.Bytes > 2<<20+128<<10 || uint64(start.First) < seq+50 {
				t.Errorf("of %d bytes of records %d are reported, from number %d on; %v", all, start.Bytes, start.First, err)
			}
		})
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		wantMoment(c, 0, fmt.Sprint(seq), &state{seq: seq, held: append(early, make([]byte, int(c.Volume.Size)-len(early))...)}, "")
	})
}
