package server_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
)

// wantSums checks that a server's image has no damage, and how many of its bytes are without a sum.
func (c *cluster) wantSums(i int, without int64) {
	c.T.Helper()
	img := c.Vol(i).Image
	found, err := img.Inspect(make([]byte, img.Size()), 0, true)
	got := int64(0)
	for _, x := range found.Unsummed {
		got += x.Len()
	}
	if err != nil || found.Damage != nil || got != without {
		c.T.Fatalf("check: %v, damage %v, %d bytes without a sum, want %d", err, found.Damage, got, without)
	}
}

func TestPowerCutsOfAServerLeaveEveryBlockChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, disks := memCluster(t, 1, nil)
		defer c.Kill(0)
		r, want := servertest.Seeded(t), make([]byte, 32<<10)
		for range 8 {
			c.Start(0)
			cl := c.Connect(0, "client")
			cl.WantRead(0, want)
			c.wantSums(0, 0)
			if s := c.Status(0).Scrub; s != nil && s.RepairedBlocks > 0 {
				t.Fatalf("a power cut was taken for damage: %+v", s)
			}
			for range 12 {
				off, p := 512*r.Int64N(48), servertest.Noise(r, 512<<r.IntN(5))
				cl.Write(off, p)
				copy(want[off:], p)
				cl.WantRead(0, want)
			}
			after := disks[0].CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: r.IntN(101), RNG: r})
			c.Kill(0)
			disks[0] = after
		}
	})
}

// writtenAndStopped returns a stopped server whose volume has data in the blocks 1 to 4.
func writtenAndStopped(t *testing.T) (*cluster, []byte) {
	c, data := newDiskCluster(t, 1, nil), servertest.Noise(servertest.Seeded(t), 4*4096)
	c.Start(0)
	cl := c.Connect(0, "client")
	cl.Write(4096, data)
	cl.WantRead(4096, data)
	c.wantSums(0, 0)
	c.Stop(0, false)
	return c, data
}

func overwrite(t *testing.T, path string, off int64, p []byte) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err == nil {
		_, err = f.WriteAt(p, off)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
}

func TestImageLosesItsSumsIfTheyCannotBeTrusted(t *testing.T) {
	for name, spoil := range map[string]func(c *cluster, log string) error{
		"the files are lost":   func(_ *cluster, log string) error { return os.RemoveAll(filepath.Dir(log)) },
		"the log is cut short": func(_ *cluster, log string) error { return os.Truncate(log, 30) },
		"an older version ran": func(c *cluster, _ string) error {
			j, err := c.Options(0).OpenJournal(journal.Options{Dir: datadir.JournalDir(c.Options(0).DataDir)})
			if err != nil {
				return err
			}
			logs, err := datadir.NamedLogs(j)
			if err == nil { // it would store a state that this seal does not fit
				_, err = logs[0].Log.Write(journal.Batch{Meta: []journal.MetaOp{{Key: "summed", Value: []byte("earlier")}}})
			}
			return errors.Join(err, j.Close())
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, data := writtenAndStopped(t)
				logs, _ := filepath.Glob(datadir.SumsDir(c.Options(0).DataDir) + "/*.changes")
				if len(logs) != 1 {
					t.Fatalf("the logs of sums are %v", logs)
				}
				if err := spoil(c, logs[0]); err != nil {
					t.Fatal(err)
				}
				c.Start(0)
				cl := c.Connect(0, "client")
				cl.Write(0, data[:4096])
				cl.WantRead(0, data[:4096]) // waits until it is applied
				cl.WantRead(4096, data)
				c.wantSums(0, servertest.VolumeSize-4096)
			})
		})
	}
}

// Rot in a block that identifies the image made all of the copy distrusted.
func TestRotWhileAServerIsDownCostsOnlyItsBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, data := writtenAndStopped(t)
		overwrite(t, c.imagePath(0), 4096+100, []byte("rotten"))
		c.Start(0)
		c.Connect(0, "client").WantRead(2*4096, data[4096:])
		if _, damaged := errors.AsType[*image.DamageError](c.Vol(0).Image.ReadAt(data, 4096)); !damaged {
			t.Fatal("the rotten block passes")
		}
	})
}

func TestAcceptedImageLosesItsSums(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := writtenAndStopped(t)
		other := servertest.Noise(servertest.Seeded(t), servertest.VolumeSize)
		overwrite(t, c.imagePath(0), 0, other)
		c.Start(0)
		c.Await(0, "diverged", func(s VolumeStatus) bool { return s.State == StateDiverged })
		if _, err := c.Promote(0, replica.Promote{AcceptLoss: true}); err != nil {
			t.Fatal(err)
		}
		c.Connect(0, "client").WantRead(0, other[:1<<20])
	})
}
