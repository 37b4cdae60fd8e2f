package server_test

import (
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// readHooked is an image file that calls reads before its next read.
type readHooked struct {
	image.File
	reads *atomic.Pointer[func()]
}

func (h readHooked) ReadAt(p []byte, off int64) (int, error) {
	if f := h.reads.Swap(nil); f != nil {
		(*f)()
	}
	return h.File.ReadAt(p, off)
}

// Bug: a master whose image hung on no configured disk kept the volume, and its clients waited for the operator.
func TestMasterWithAHungImageHandsOverUnderMajority(t *testing.T) {
	for _, call := range []string{"write", "read"} {
		t.Run(call, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var written, reads atomic.Pointer[func()]
				c := newDiskCluster(t, 3, func(o *Options) {
					o.Volumes[0].OnDegraded = roster.Majority
					if o.ID != record.MustServerID("a") {
						return
					}
					o.IOTimeout = time.Second
					o.OpenImage = func(i image.Options) (*image.Image, error) {
						i.OpenFile = func() (image.File, error) {
							f, err := os.OpenFile(i.Path, os.O_RDWR|os.O_CREATE, 0o600)
							return readHooked{&hooked{f, &written}, &reads}, err
						}
						return image.Open(i)
					}
				})
				c.Start(0, 1, 2)
				c.AwaitHealthy(0, 1, 2)
				cl := c.Connect(0, "client")
				cl.Write(0, []byte("1"))
				time.Sleep(time.Minute) // past the checkpoint, which would wait for the image's locks
				resume := make(chan struct{})
				release := sync.OnceFunc(func() { close(resume) })
				t.Cleanup(release)
				if hang := func() { <-resume }; call == "write" {
					written.Store(&hang)
					cl.Write(0, []byte("1"))
				} else {
					reads.Store(&hang)
					go func() { _ = cl.ReadAt(t.Context(), make([]byte, 1), 0) }() // the client is cut off meanwhile
				}
				c.Await(1, "the master", func(s VolumeStatus) bool { return s.Master == "b" && s.State == StateHealthy })
				c.Connect(1, "client").WantRead(0, []byte("1"))
				if _, err := c.Servers[0].Volume("vol0").Connect(t.Context(), volume.ClientInfo{Identity: "reader", ReadOnly: true}); !errors.Is(err, volume.ErrAborted) {
					t.Errorf("a new client at a: got %v, want it sent away", err)
				}
				release()
				c.AwaitHealthy(0, 1, 2)
				c.Await(0, "open to clients", func(VolumeStatus) bool { return !c.Servers[0].Volume("vol0").State().ExcludedForDisk })
				c.Connect(0, "client").WantRead(0, []byte("1"))
			})
		})
	}
}

// Bug: the search of a large device for data counted as one read, so a working image passed for hung.
func TestLongSearchForDataIsNoHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reads atomic.Pointer[func()]
		c := newDiskCluster(t, 3, func(o *Options) {
			o.Volumes[0].OnDegraded = roster.Majority
			o.Volumes[0].Size = 64 << 20
			if o.ID != record.MustServerID("a") {
				return
			}
			o.IOTimeout = 2 * time.Second
			o.OpenImage = func(i image.Options) (*image.Image, error) {
				i.OpenFile = func() (image.File, error) {
					f, err := os.OpenFile(i.Path, os.O_RDWR|os.O_CREATE, 0o600)
					return readHooked{f, &reads}, err // like a device, it shows no holes
				}
				return image.Open(i)
			}
		})
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		cl := c.Connect(0, "client")
		time.Sleep(time.Minute) // past the checkpoint, which would wait for the image's locks
		var slow func()
		slow = func() {
			time.Sleep(200 * time.Millisecond)
			reads.Store(&slow)
		}
		reads.Store(&slow)
		began := time.Now()
		if zero, err := cl.IsZero(t.Context()); !zero || err != nil || time.Since(began) < 10*time.Second {
			t.Errorf("got %v, %v after %v; want zeroes after a long search", zero, err, time.Since(began))
		}
		reads.Store(nil)
		if !c.Servers[0].Volume("vol0").State().Leads {
			t.Fatal("a has handed the volume over")
		}
		cl.Write(cl.Size()-1, []byte("1"))
		if zero, err := cl.IsZero(t.Context()); zero || err != nil {
			t.Errorf("with data in the last byte: got %v, %v", zero, err)
		}
	})
}
