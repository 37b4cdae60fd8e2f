package server_test

import (
	"bytes"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// An image whose file system was full although the last look had found free space made its server
// leave the volume until a restart.
func TestChangesAreRetriedAfterImageRunsOutOfSpace(t *testing.T) {
	for i, name := range []string{"master", "slave"} {
		t.Run(name, func(t *testing.T) {
			full := &fullFileSystem{}
			c := newCluster(t, 2, nil)
			c.Change = func(o *Options) {
				if o.ID == c.Addrs[i].ID {
					o.OpenImage = full.open
				}
			}
			c.Start(0, 1)
			cl := c.Connect(i, "client")
			one, two := bytes.Repeat([]byte("1"), 4096), bytes.Repeat([]byte("2"), 4096)
			cl.Write(2<<20, one)
			cl.WantRead(2<<20, one)
			full.on.Store(true)
			write := cl.Begin(volume.OpWrite, 2<<20, two, 0)
			c.Await(i, "out of space", func(s VolumeStatus) bool {
				return s.State == StateSuspended && strings.Contains(s.Reason, "space") && strings.Contains(s.Next, "free some space")
			})
			read := make(chan []byte, 1)
			go func() { read <- cl.Read(2<<20, 4096) }()
			full.on.Store(false)
			if err := <-write; err != nil {
				t.Errorf("write: %v", err)
			}
			if got := <-read; !bytes.Equal(got, one) && !bytes.Equal(got, two) {
				t.Error("a read shows half a write")
			}
			cl.WantRead(2<<20, two)
			c.AwaitHealthy(0, 1)
			c.EqualImages(0, 1)
		})
	}
}

// So did one that was being filled by a resync.
func TestResyncWaitsForSpaceInTheImage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		full := &fullFileSystem{}
		c := newDiskCluster(t, 2, nil)
		c.Change = func(o *Options) {
			if o.ID == c.Addrs[1].ID {
				o.OpenImage = full.open
			}
		}
		c.Start(0, 1)
		cl := c.Connect(0, "client")
		cl.Write(2<<20, bytes.Repeat([]byte("1"), 4096))
		c.AwaitHealthy(0, 1)
		c.Kill(1)
		if err := os.RemoveAll(c.Options(1).DataDir); err != nil {
			t.Fatal(err)
		}
		if err := c.Forget(0, "b", true); err != nil {
			t.Fatal(err)
		}
		cl.Write(2<<20, bytes.Repeat([]byte("2"), 4096))
		full.on.Store(true)
		c.Start(1)
		c.Await(1, "out of space", func(s VolumeStatus) bool { return strings.Contains(s.Next, "free some space") })
		full.on.Store(false)
		c.AwaitHealthy(0, 1)
		c.EqualImages(0, 1)
	})
}
