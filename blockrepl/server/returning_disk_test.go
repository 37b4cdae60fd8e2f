package server_test

import (
	"bytes"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
)

// returningDisk is a failed disk that works again as soon as it is probed.
type returningDisk struct {
	datadir.Files
	failed *atomic.Bool
}

func (d returningDisk) Open(path string) (datadir.File, error) {
	if filepath.Base(path) == ".blockrepl-probe" {
		d.failed.Store(false)
	}
	return d.Files.Open(path)
}

// Bug: the good probe made the failed read pass for a bad sector, and the client of the only copy got EIO.
func TestReadSucceedsIfTheDiskReturnsBeforeItsProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failed atomic.Bool
		c, _ := onBadSector(t, 1, 0, &failed)
		change := c.Change
		c.Change = func(o *Options) {
			change(o)
			o.DiskHost = disks.OS{Files: returningDisk{o.Files, &failed}, Image: o.OpenImage}
		}
		c.Start(0)
		defer c.Kill(0)
		cl := c.Connect(0, "client")
		defer cl.Close()
		one := bytes.Repeat([]byte("1"), 4096)
		cl.Write(0, one)
		cl.WantRead(0, one) // the block is in the image now
		failed.Store(true)
		cl.WantRead(0, one)
		if lost := c.Status(0).Scrub.LostBytes; failed.Load() || lost > 0 {
			t.Errorf("the disk was probed: %v; %d bytes count as lost", !failed.Load(), lost)
		}
	})
}

// Bug: a second of read errors made blocks of the only copy count as lost, and the client got EIO.
func TestReadWaitsForErrorsThatPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failed atomic.Bool
		c, _ := onBadSector(t, 1, 0, &failed)
		c.Start(0)
		defer c.Kill(0)
		cl := c.Connect(0, "client")
		defer cl.Close()
		one := bytes.Repeat([]byte("1"), 8192)
		cl.Write(0, one)
		cl.WantRead(0, one)
		failed.Store(true)
		time.AfterFunc(1500*time.Millisecond, func() { failed.Store(false) })
		cl.WantRead(0, one)
		if s := c.Status(0).Scrub; s.LostBytes > 0 || s.RepairedBlocks > 0 {
			t.Errorf("after the errors have passed: %+v", s)
		}
	})
}
