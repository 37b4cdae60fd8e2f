package server_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/promotion"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The promotion of a copy that nobody waits for named numbers at best: no seconds, no bytes.
func TestPromotionOfAnAsynchronousCopyReportsTheLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.Volume.Servers, c.Volume.Async = c.Volume.Servers[:1], []record.ServerID{record.MustServerID("b")}
		r := servertest.Seeded(t)
		c.Start(0, 1)
		cl := c.Connect(0, "client")
		cl.Write(0, servertest.Noise(r, 4096))
		c.AwaitHealthy(0, 1)
		for range 20 {
			cl.Write(0, servertest.Noise(r, 4096))
		}
		c.Await(1, "has everything", func(s VolumeStatus) bool { return s.Applied == c.Status(0).Committed })
		c.Kill(0)
		c.Await(1, "misses its master", func(s VolumeStatus) bool { return s.State == StateSuspended })
		time.Sleep(time.Second) // in which it may have written
		rep, err := c.Promote(1, replica.Promote{})
		if err == nil || rep.Needs != "--accept-loss" || rep.MissingSeconds < 1 || rep.MissingSeconds > servertest.Timeout.Seconds() {
			t.Errorf("%v, %+v, want a loss of some seconds", err, rep)
		}
		// The master had announced ten more records.
		last := record.Seq(c.Status(1).Last)
		since, bytes := c.Vol(1).Loss(&promotion.Report{MissingFirst: last + 1, MissingLast: last + 10, Shared: last, SilentFor: 1})
		if since < time.Millisecond || bytes < 10*1000 || bytes > 10*8192 {
			t.Errorf("%v and %d bytes, want the time since the last record, and ten times the mean size of a record", since, bytes)
		}
	})
}

// The period was the master's silence, which is zero after a restart of the candidate.
func TestPromotionAfterALongAbsenceCoversEveryMissingWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.Volume.Servers, c.Volume.Async = c.Volume.Servers[:1], []record.ServerID{record.MustServerID("b")}
		c.Start(0, 1)
		cl := c.Connect(0, "client")
		cl.Write(0, []byte("old"))
		c.AwaitHealthy(0, 1)
		c.Await(1, "has everything", func(s VolumeStatus) bool { return s.Applied == c.Status(0).Committed })
		c.Stop(1, false)
		cl.Write(0, []byte("new"))
		written := time.Now()
		time.Sleep(27 * time.Second)
		c.Kill(0)
		c.Start(1)
		age := time.Since(written).Seconds()
		rep, _ := c.Promote(1, replica.Promote{DryRun: true})
		if rep.Needs != "--accept-loss" || rep.MissingSeconds < age {
			t.Errorf("got %+v, want a loss of at least %.0f seconds", rep, age)
		}
		if since, _ := c.Vol(1).Loss(&promotion.Report{SilentFor: 1}); since >= 0 {
			t.Errorf("without a shared record: got %v, want an unknown age", since)
		}
	})
}
