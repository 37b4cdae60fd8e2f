package server_test

import (
	"bytes"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// sector is a spot of a journal's tables that cannot be read.
type sector struct {
	on   atomic.Bool
	hits atomic.Int64
}

func (s *sector) String() string { return "sector" }

func (s *sector) MaybeError(op errorfs.Op) error {
	if s.on.Load() && op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".sst") && op.Offset >= 1<<20 && op.Offset < 1<<20+64<<10 {
		s.hits.Add(1)
		return syscall.EIO
	}
	return nil
}

// A sector of the master's journal that could not be read closed the link of the slave
// that lacked it, again and again, and it was not resynced either, which the master's
// image could do.
func TestSlaveRejoinsDespiteAnUnreadableJournalSector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bad := &sector{}
		c := newMemCluster(t, 2, nil)
		c.Volume.OnDegraded = roster.Continue
		c.Change = func(o *Options) {
			o.RingBytes = 1 << 20
			if o.ID != record.MustServerID("a") {
				return
			}
			o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
				j.MemTableBytes, j.ReserveBytes = 4<<20, -1
				j.FS = errorfs.Wrap(vfs.Default, bad)
				return journal.Open(j)
			}
		}
		c.Start(0, 1)
		r := servertest.Seeded(t)
		cl := c.Connect(0, "client")
		cl.Write(0, servertest.Noise(r, 4096))
		c.AwaitHealthy(0, 1)
		c.Kill(1)
		for i := range int64(480) {
			cl.Write(i%240*65536, servertest.Noise(r, 65536)) // 30 MiB: most of it in tables
		}
		c.Await(0, "applied", func(s VolumeStatus) bool { return s.Applied == s.Last }) // or the applier meets the sector
		bad.on.Store(true)
		c.Start(1)
		c.AwaitHealthy(1)
		if bad.hits.Load() == 0 {
			t.Error("the sector was never read")
		}
		bad.on.Store(false)
		c.EqualImages(0, 1)
	})
}

// The same with a flipped bit in a record that no peer had: the only peer was the slave that lacked it.
func TestSlaveRejoinsDespiteAnIrreplaceableDamagedRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		c.Volume.OnDegraded = roster.Continue
		c.Change = func(o *Options) { o.RingBytes = 1 << 20 }
		c.Start(0, 1)
		r := servertest.Seeded(t)
		cl := c.Connect(0, "client")
		cl.Write(0, servertest.Noise(r, 4096))
		c.AwaitHealthy(0, 1)
		c.Kill(1)
		for i := range int64(200) {
			cl.Write(i*65536, servertest.Noise(r, 65536))
		}
		c.Await(0, "applied", func(s VolumeStatus) bool { return s.Applied == s.Last })
		seq := c.Vol(0).Journal().Last().Seq - 100
		c.Stop(0, false) // its image has everything
		c.spoil(0, seq, func(v []byte) { v[len(v)/2] ^= 1 })
		c.Start(0, 1)
		c.Await(0, "the slave is resynced, and why", func(VolumeStatus) bool { // it may be over before anybody looks
			return slices.ContainsFunc(c.Servers[0].Events(), func(e client.StateChange) bool {
				return e.Text == "peer is resync" && strings.Contains(e.Args["reason"], "cannot be read")
			})
		})
		c.AwaitHealthy(1)
		c.EqualImages(0, 1)
	})
}

// A slave that had to apply a record which it could not read, and which nobody else had
// any more, failed at every start, for good.
func TestDamagedUnappliedRecordResyncsASlave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.keepRecords(0, 1)
		w := c.Connect(0, "db1")
		writeEight(w)
		c.Kill(1)
		w.Submit(t.Context(), &volume.Write{Kind: volume.OpWrite, Len: 1, Data: w.Alloc(1), Done: func(error) {}})
		c.Await(0, "a record that b lacks, so that all are kept", func(s VolumeStatus) bool { return s.Last > s.Committed })
		c.Stop(0, false) // its image has everything that is committed
		for i := range 2 {
			c.damage(i, 6)
		}
		c.Start(0, 1)
		c.Await(1, "not believed", func(s VolumeStatus) bool {
			return s.State == StateDiverged && strings.Contains(s.Reason, "record 6")
		})
		if err := c.Forget(0, "b", true); err != nil {
			t.Fatal(err)
		}
		c.AwaitHealthy(0, 1)
		c.EqualImages(0, 1)
	})
}

// The master fails as before, since a server with the record may return.
func TestDamagedUnappliedRecordFailsASoleServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		c.Start(0)
		c.keepRecords(0)
		w := c.Connect(0, "db1")
		writeEight(w)
		c.Kill(0)
		c.damage(0, 6)
		c.Start(0)
		c.Await(0, "failed", func(s VolumeStatus) bool {
			return s.State == StateFailed && strings.Contains(s.Reason, "record 6")
		})
		c.Stop(0, false) // which waits for no record that is never applied
	})
}

// A resize that the start could not read changed the image, when another server had
// given it, and not what is said and compared of the volume.
func TestDamagedResizeIsNoticedWhenItIsApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		c.useGrowableImages("ab", func() {})
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.keepRecords(1)
		c.AwaitLinks(0, 1)
		if _, err := c.resize(0, 2*servertest.VolumeSize, true); err != nil {
			t.Fatal(err)
		}
		c.Await(1, "resized", func(s VolumeStatus) bool { return s.SizeBytes == 2*servertest.VolumeSize })
		w := c.Connect(0, "db1")
		w.Write(servertest.VolumeSize, bytes.Repeat([]byte("1"), 4096))
		log := c.Vol(1).Journal()
		seq := log.First()
		for ; seq <= log.Last().Seq; seq++ {
			if rec, err := log.Get(seq); err == nil && rec.Kind == record.KindResize {
				break
			}
		}
		c.Kill(1)
		c.damage(1, seq)
		c.Start(1)
		c.AwaitHealthy(0, 1)
		c.Await(1, "resized again", func(s VolumeStatus) bool {
			return s.Applied == s.Last && s.SizeBytes == 2*servertest.VolumeSize && s.Counters["records_mended"] == 1
		})
	})
}
