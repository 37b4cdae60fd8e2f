package server_test

import (
	"bytes"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2"
)

// keepRecords has servers fsync their images only when they are asked to, or stop gracefully.
// A checkpoint comes checkpointEvery after the first write, and lets go of the records that
// a test means to look at, or to damage. It is to be called before that write.
func (c *cluster) keepRecords(which ...int) {
	for _, i := range which {
		c.Vol(i).Checkpointer.Dirtied(math.MinInt64 / 2)
	}
}

// damage flips a bit in the payload of one record of a stopped server's journal.
func (c *cluster) damage(i int, seq record.Seq) {
	c.T.Helper()
	c.spoil(i, seq, func(v []byte) { v[len(v)-1] ^= 1 })
}

// spoil damages one record in a stopped server's journal.
func (c *cluster) spoil(i int, seq record.Seq, change func(v []byte)) {
	c.T.Helper()
	c.spoilOf(i, record.VolumeID{}, seq, change)
}

// spoilOf is spoil of one volume; zero for the only one.
func (c *cluster) spoilOf(i int, id record.VolumeID, seq record.Seq, change func(v []byte)) {
	c.T.Helper()
	db, err := pebble.Open(filepath.Join(c.Dir, c.Addrs[i].ID.String(), "journal"), &pebble.Options{FormatMajorVersion: pebble.FormatNewest})
	if err != nil {
		c.T.Fatal(err)
	}
	defer db.Close()
	it, err := db.NewIter(nil)
	if err != nil {
		c.T.Fatal(err)
	}
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		at := bytes.Index(it.Value(), []byte("BRR"))
		if at < 0 {
			continue
		}
		rec, err := record.Decode(bytes.Clone(it.Value()[at:]))
		if err != nil || rec.Seq != seq || !id.IsZero() && rec.Volume != id {
			continue
		}
		v := bytes.Clone(it.Value())
		change(v)
		if err := db.Set(bytes.Clone(it.Key()), v, pebble.Sync); err != nil {
			c.T.Fatal(err)
		}
		return
	}
	c.T.Fatalf("record %d is not in the journal of server %d", seq, i)
}

func TestDamagedJournalRecordIsFetchedFromAPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.keepRecords(1)
		w := c.Connect(0, "db1")
		writeEight(w)
		c.Kill(1)
		c.damage(1, 6)
		c.Start(1)
		c.AwaitHealthy(0, 1)
		c.Await(1, "the damaged record was fetched and applied", func(st VolumeStatus) bool {
			return st.Applied == st.Last && st.Counters["records_mended"] == 1
		})
		c.EqualImages(0, 1)
	})
}

// While other servers were asked for a damaged record, for up to 45 seconds, the
// loop could not take the image away from the applier.
func TestImageStaysUnlockedWhileARecordIsRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asking := make(chan struct{}, 100)
		c := newDiskCluster(t, 2, nil)
		c.Change = func(o *Options) {
			o.Logger = slog.New(slog.NewTextHandler(lineWriter(func(line []byte) {
				if bytes.Contains(line, []byte("asking the other servers for it")) {
					asking <- struct{}{}
				}
			}), nil))
		}
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.keepRecords(1)
		w := c.Connect(0, "db1")
		writeEight(w)
		c.Kill(1)
		c.Kill(0)
		c.damage(1, 6)
		c.Start(1) // nobody there to ask
		v := c.Vol(1)
		v.Applier.To(8)
		<-asking
		v.Applier.Pause()
		defer v.Applier.Resume()
		if !v.State().Serves {
			t.Errorf("the image was not let go of before the server gave up: %s", servertest.StatusOf(v).Reason)
		}
	})
}

// writeEight makes eight records, each for a block of its own.
func writeEight(tc *servertest.Conn) {
	tc.Cluster.T.Helper()
	for i := range 8 {
		tc.Write(int64(i)*4096, bytes.Repeat([]byte{byte(i + 1), 3, 5, 7}, 1024))
	}
}

// lineWriter is called with each line.
type lineWriter func([]byte)

func (f lineWriter) Write(p []byte) (int, error) {
	f(p)
	return len(p), nil
}

// awaitWithB waits until a has continued without c, and b has all that there is: for a moment
// a may have continued without b, too.
func (c *cluster) awaitWithB() {
	c.T.Helper()
	c.Await(0, "without c, and b has everything", func(s VolumeStatus) bool {
		return strings.Join(s.InSync, "") == "ab" && s.Peers[0].Durable == s.Last
	})
}

// A trim whose number lies in a bad block failed the volume on this server.
func TestTrimWithinDamagedRecordsFailsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		c.Volume.OnDegraded = roster.Continue
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		c.Stop(2, false) // records are kept for it
		w := c.Connect(0, "db1")
		for i := range 30 {
			w.Write(int64(i)*4096, bytes.Repeat([]byte{byte(i + 1), 3, 5, 7}, 1024))
		}
		c.awaitWithB()
		c.Stop(1, false)
		last := c.Vol(0).Journal().Last().Seq
		for seq := last - 9; seq <= last-5; seq++ {
			c.spoil(1, seq, func(v []byte) { clear(v) })
		}
		c.Start(1)
		// More, if the master continued without it: that is a record, and its return another one.
		c.Await(1, "applied", func(st VolumeStatus) bool { return st.Applied >= uint64(last) })
		v := c.Vol(1)
		trimmed := make(chan record.Seq)
		for _, upto := range []record.Seq{last - 8, last - 4} {
			v.OnLoop(func() {
				v.Trim(upto)
				trimmed <- v.Journal().First() - 1
			})
			at := <-trimmed
			if !v.State().Serves {
				t.Fatalf("trim through %d of %d: %s", upto, last, servertest.StatusOf(v).Reason)
			}
			if upto == last-4 && at != upto {
				t.Errorf("trimmed through %d, want %d", at, upto)
			}
		}
	})
}

// A damaged end of one volume's journal kept the server from starting, with all its
// volumes.
func TestDamagedJournalEndOfAVolumeLeavesTheOthersAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		c.two()
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.keepRecords(1)
		one := bytes.Repeat([]byte("1"), 4096)
		first, second := c.ConnectTo(0, "vol0"), c.ConnectTo(0, "vol1")
		for i := range int64(4) {
			first.Write(i*4096, one)
			second.Write(i*4096, one)
		}
		c.Kill(1)
		last := c.Vol(0).Journal().Last().Seq
		uuid := c.Vol(0).UUID()
		for _, seq := range []record.Seq{last - 1, last} {
			c.spoilOf(1, uuid, seq, func(v []byte) { clear(v) })
		}
		for range 2 { // the second run uses the findings of the first
			c.Start(1)
			c.Await(1, "not believed", func(s VolumeStatus) bool { return s.State == StateDiverged && s.Reason != "" })
			second.Write(1<<20, one)
			qs, err := c.Vol(1).Journal().Quarantines()
			if err != nil || len(qs) != 1 || qs[0].After.Seq != last-2 || qs[0].Last.Seq != last {
				t.Errorf("set aside is %+v, %v, want %d..%d", qs, err, last-1, last)
			}
			if st := c.Status(1); len(st.Quarantines) != 1 || st.Quarantines[0].Last != uint64(last) { // though its first record is damaged
				t.Errorf("status lists %+v as set aside", st.Quarantines)
			}
			c.Kill(1)
		}
		c.Start(1)
		if err := c.Forget(0, "b", true); err != nil {
			t.Fatal(err)
		}
		c.AwaitHealthy(0, 1)
		first.Write(1<<20, one)
		c.EqualImages(0, 1)
	})
}

// The high-water marks may not cover the records lost with a damaged end yet.
func TestDamagedJournalEndIsNoticedWithoutHighWaterMarks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		c.Start(0)
		c.keepRecords(0)
		w := c.Connect(0, "db1")
		for i := range int64(4) {
			w.Write(i*4096, bytes.Repeat([]byte("1"), 4096))
		}
		log := c.Vol(0).Journal()
		c.Kill(0)
		c.spoil(0, log.Last().Seq, func(v []byte) { clear(v) })
		for range 2 {
			if err := os.Remove(filepath.Join(c.Options(0).DataDir, "marks")); err != nil {
				t.Fatal(err)
			}
			c.Start(0)
			st := c.Await(0, "not believed", func(s VolumeStatus) bool { return s.State == StateDiverged })
			if !strings.Contains(st.Reason, "end is damaged") {
				t.Errorf("reason is %q", st.Reason)
			}
			c.Kill(0)
		}
	})
}

// Bug: a returning slave was compared by the sum of a record that was damaged along with the next one. The
// master reported it as trimmed and resynced the slave, although a third server had both records.
func TestDamagedMatchPointIsFetchedFromAPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		c.Volume.OnDegraded = roster.Continue
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		w := c.Connect(0, "db1")
		writeEight(w)
		c.Stop(2, false)
		writeEight(w)
		c.awaitWithB()
		last := c.Vol(0).Journal().Last().Seq
		c.Stop(0, false) // its image has everything
		at := c.lastOf(2)
		for _, seq := range []record.Seq{at, at + 1} {
			c.spoil(0, seq, func(v []byte) { clear(v) })
		}
		c.Start(0)
		c.Await(0, "master again", func(st VolumeStatus) bool { return st.Role == "master" })
		if n := c.Status(0).Counters["records_mended"]; n != 0 {
			t.Fatalf("%d records were mended before anybody needed them", n)
		}
		c.Start(2)
		c.AwaitHealthy(0, 1, 2)
		if st := c.Status(0); st.Counters["records_mended"] != 2 || st.Counters["resync_bytes"] != 0 {
			t.Errorf("%d records were mended, want 2; %d bytes resynced, want none", st.Counters["records_mended"], st.Counters["resync_bytes"])
		}
		if first := c.Vol(2).Journal().First(); first > at || at >= last {
			t.Errorf("the slave's journal begins at %d, want at most %d", first, at)
		}
		c.EqualImages(0, 1, 2)
	})
}

// lastOf is the last number of a stopped server's journal.
func (c *cluster) lastOf(i int) record.Seq {
	c.T.Helper()
	j, err := journal.Open(journal.Options{Dir: datadir.JournalDir(c.Options(i).DataDir), ReserveBytes: -1})
	if err != nil {
		c.T.Fatal(err)
	}
	defer j.Close()
	logs, err := servertest.LogsByName(j)
	if err != nil {
		c.T.Fatal(err)
	}
	return logs["vol0"].Last().Seq
}
