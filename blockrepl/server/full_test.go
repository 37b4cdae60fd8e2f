package server_test

import (
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
)

// A journal that was full of records kept for another server never let go of them once
// that one had them: nothing was trimmed while a batch waited for space.
func TestFullJournalFreesUnneededRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const records = 300
		var kept atomic.Pointer[journal.Log] // b's, which fills its disk
		c := newDiskCluster(t, 3, nil)
		c.Volume.OnDegraded = roster.Continue
		c.Change = func(o *Options) {
			o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
				j.MemTableBytes, j.ReserveBytes = 4<<20, 16<<20
				j.FreeBytes = func() (int64, error) {
					l := kept.Load()
					if o.ID != c.Addrs[1].ID || l == nil || l.First() > records/2 {
						return 1 << 40, nil
					}
					return 1 << 20, nil
				}
				return journal.Open(j)
			}
		}
		c.Start(0, 1, 2)
		cl := c.Connect(0, "client")
		r := rand.New(rand.NewPCG(1, 1))
		cl.Write(0, servertest.Noise(r, 4096))
		c.AwaitHealthy(0, 1, 2)
		c.Kill(2)
		for n := range int64(records) {
			cl.Write(n*4096, servertest.Noise(r, 4096))
		}
		c.Await(1, "a checkpoint", func(s VolumeStatus) bool { return s.Checkpoint > records })
		kept.Store(c.Vol(1).Journal())
		done := make(chan error, 1)
		var full atomic.Bool
		go func() {
			var err error
			for err == nil && !full.Load() { // until the journal has looked at its disk again
				err = cl.Change(volume.OpWrite, 0, make([]byte, 4096), 0)
				time.Sleep(10 * time.Millisecond)
			}
			done <- err
		}()
		c.Await(1, "full, or free again already", func(VolumeStatus) bool {
			return c.Vol(1).FreeSpace.Full(space.InJournal) || kept.Load().First() > records/2
		})
		full.Store(true)
		c.Start(2)
		c.AwaitHealthy(0, 1, 2)
		if err := <-done; err != nil {
			t.Error(err)
		}
		c.EqualImages(0, 1, 2)
	})
}
