package server_test

import (
	"bytes"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The master of which the image's disk hung called itself healthy, while all reads waited.
// The advice of its status must help.
func TestMasterWithAHungImageReportsItAndCanBeReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var written atomic.Pointer[func()]
		c := newDiskCluster(t, 2, func(o *Options) {
			servertest.Patient(o)
			if o.ID == record.MustServerID("a") {
				o.OpenImage = openHooked(&written)
				o.IOTimeout = time.Second // beyond it the image hangs
			}
		})
		c.Start(0, 1)
		cl := c.Connect(0, "client")
		cl.Write(0, []byte("1"))
		c.AwaitHealthy(0, 1)
		resume := make(chan struct{})
		release := sync.OnceFunc(func() { close(resume) })
		t.Cleanup(release)
		hang := func() { <-resume }
		written.Store(&hang)
		cl.Write(0, []byte("2"))
		hangs := func(s VolumeStatus) bool {
			return s.State == StateSuspended && strings.Contains(s.Reason, "image has not answered")
		}
		if st := c.Await(0, "not healthy, and why", hangs); !strings.Contains(st.Next, "(b): blockrepl volume promote vol0") {
			t.Errorf("next %q", st.Next)
		}
		if rep, err := c.Promote(1, replica.Promote{}); err != nil {
			t.Fatalf("promote: %v (%+v)", err, rep)
		}
		next := c.Connect(1, "client")
		next.WantRead(0, []byte("2"))
		next.Write(0, []byte("3"))
		st := c.Await(0, "a slave", func(s VolumeStatus) bool { return s.Master == "b" && hangs(s) })
		if st.Next != "repair the disk, then restart this server" {
			t.Errorf("next %q", st.Next)
		}
		release()
		c.AwaitHealthy(0, 1)
		c.EqualImages(0, 1)
	})
}

// Writes waited for ever until the slave's image had taken the numbered records, which might
// have filled it; the master, whose clients waited, called itself healthy.
func TestMasterNamesTheServerWithTheHungImage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var written atomic.Pointer[func()]
		var free atomic.Int64
		free.Store(1 << 40)
		c := newMemCluster(t, 2, func(o *Options) {
			if o.ID != record.MustServerID("b") {
				return
			}
			o.Files = scarce{free: &free}
			o.OpenImage = openHooked(&written)
		})
		c.Start(0, 1)
		cl := c.Connect(0, "client")
		cl.Write(0, []byte("1"))
		c.AwaitHealthy(0, 1)
		c.EqualImages(0, 1)
		resume := make(chan struct{})
		release := sync.OnceFunc(func() { close(resume) })
		t.Cleanup(release)
		hang := func() { <-resume }
		written.Store(&hang)
		free.Store(replica.SpaceReserve + space.ImageReserve(0) + 2<<20)
		one, done, sent := bytes.Repeat([]byte("1"), 64<<10), make(chan error, 64), 0
		st := c.Await(0, "not healthy, and why", func(s VolumeStatus) bool {
			if sent < cap(done) { // the master must first learn of the free space
				w := &volume.Write{Kind: volume.OpWrite, Off: int64(sent) << 16, Len: int64(len(one)), Data: cl.Alloc(len(one)), Done: func(err error) { done <- err }}
				copy(w.Data, one)
				cl.Submit(t.Context(), w)
				sent++
			}
			return s.State == StateSuspended && strings.Contains(s.Reason, "image of b")
		})
		if !strings.Contains(st.Next, "repair the disk of b") || strings.Contains(st.Next, "forget") { // which is the only other copy
			t.Errorf("next %q", st.Next)
		}
		if err := c.Forget(0, "b", true); err != nil {
			t.Fatal(err)
		}
		for range sent {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		release()
		c.AwaitHealthy(0, 1)
	})
}

// hooked is an image file that calls written after each write.
type hooked struct {
	image.File
	written *atomic.Pointer[func()]
}

func (h *hooked) WriteAt(p []byte, off int64) (int, error) {
	n, err := h.File.WriteAt(p, off)
	if f := h.written.Swap(nil); f != nil {
		(*f)()
	}
	return n, err
}

// openHooked is for Options.OpenImage.
func openHooked(written *atomic.Pointer[func()]) func(image.Options) (*image.Image, error) {
	return func(i image.Options) (*image.Image, error) {
		i.OpenFile = func() (image.File, error) {
			f, err := os.OpenFile(i.Path, os.O_RDWR|os.O_CREATE, 0o600)
			return &hooked{f, written}, err
		}
		return image.Open(i)
	}
}
