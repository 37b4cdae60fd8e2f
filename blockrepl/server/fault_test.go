package server_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// failing is a switch for faults of one server's disk.
type failing struct{ on atomic.Bool }

func (f *failing) String() string { return "failing" }

func (f *failing) MaybeError(op errorfs.Op) error {
	if !f.on.Load() {
		return nil
	}
	switch op.Kind {
	case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo, errorfs.OpFileWrite:
		if strings.HasSuffix(op.Path, ".log") {
			return syscall.EIO
		}
	}
	return nil
}

func TestFailedJournalExcludesServerAndDisconnectsClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fault := &failing{}
		c := newMemCluster(t, 3, nil)
		c.Change = func(o *Options) {
			if o.ID != record.MustServerID("a") {
				return
			}
			o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
				j.MemTableBytes, j.ReserveBytes = 4<<20, -1
				j.FS = errorfs.Wrap(vfs.Default, fault)
				return journal.Open(j)
			}
		}
		c.Start(0, 1, 2)
		cl := c.Connect(0, "client")
		one := bytes.Repeat([]byte("1"), 4096)
		cl.Write(0, one)
		fault.on.Store(true)
		if err := cl.Change(volume.OpWrite, 4096, one, 0); !errors.Is(err, volume.ErrAborted) {
			t.Errorf("write to a failed journal: got %v, want ErrAborted", err)
		}
		st := c.Await(0, "failed", func(s VolumeStatus) bool { return s.State == StateFailed })
		if !strings.Contains(st.Reason, "journal") {
			t.Errorf("reason is %q", st.Reason)
		}
		fault.on.Store(false)
		if _, err := c.Promote(1, replica.Promote{OldMasterDead: true}); err != nil {
			t.Fatal(err)
		}
		if err := c.Forget(1, "a", false); err != nil {
			t.Logf("forget: %v", err)
		}
		cl = c.Connect(1, "client")
		cl.WantRead(0, one)
		cl.Write(8192, one)
		c.Kill(0)
		c.Start(0)
		c.AwaitHealthy(0, 1, 2)
		c.EqualImages(0, 1, 2)
	})
}

// Connections that only read stayed on a server that had failed, and new ones were let
// in: a read there took the io timeout to learn that it must go elsewhere.
func TestFailedServerDropsReadersAndAdmitsNoClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fault := &failing{}
		c := newMemCluster(t, 1, nil)
		c.Change = func(o *Options) {
			o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
				j.MemTableBytes, j.ReserveBytes = 4<<20, -1
				j.FS = errorfs.Wrap(vfs.Default, fault)
				return journal.Open(j)
			}
		}
		c.Start(0)
		cl := c.Connect(0, "client")
		cl.Write(0, []byte("1"))
		readers := []*servertest.Conn{c.Connect(0, "other"), c.ConnectAs(0, volume.ClientInfo{Identity: "reader", ReadOnly: true}), c.ConnectAs(0, volume.ClientInfo{Identity: "stale", StaleOK: true})}
		fault.on.Store(true)
		if err := cl.Change(volume.OpWrite, 0, []byte("2"), 0); !errors.Is(err, volume.ErrAborted) {
			t.Errorf("write to a failed journal: got %v, want ErrAborted", err)
		}
		c.Await(0, "failed", func(s VolumeStatus) bool { return s.State == StateFailed })
		for _, r := range readers {
			select {
			case <-r.Done():
			case <-time.After(servertest.Timeout):
				t.Errorf("%s is not sent away", r.Info().Identity)
			}
		}
		for _, info := range []volume.ClientInfo{{Identity: "client"}, {Identity: "reader", ReadOnly: true}, {Identity: "stale", StaleOK: true}} {
			if conn, err := c.Vol(0).Connect(t.Context(), info); !errors.Is(err, volume.ErrAborted) || !strings.Contains(err.Error(), "journal") {
				t.Errorf("%s connects to a failed server: %v", info.Identity, err)
				if err == nil {
					conn.Close()
				}
			}
		}
		fault.on.Store(false)
	})
}

// The operator's command waited for a minute when the disk failed under it, and then said
// only that it has no outcome.
func TestPendingCommandIsAnsweredWhenTheVolumeFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fault := &failing{}
		c := newMemCluster(t, 1, nil)
		c.Change = func(o *Options) {
			o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
				j.MemTableBytes, j.ReserveBytes = 4<<20, -1
				j.FS = errorfs.Wrap(vfs.Default, fault)
				return journal.Open(j)
			}
		}
		c.Start(0)
		c.AwaitHealthy(0)
		fault.on.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute/4)
		defer cancel()
		_, err := c.Vol(0).Command(ctx, func(id uint64) replica.Event { return replica.Resize{ID: id, Size: 2 * c.Volume.Size} })
		if !errors.Is(err, replica.ErrFailed) || !strings.Contains(err.Error(), "journal") {
			t.Errorf("got %v, want that the journal failed", err)
		}
		fault.on.Store(false)
	})
}

// sick is an image file whose calls fail while on is set.
type sick struct {
	image.File
	on       *atomic.Bool
	syncOnly bool
}

func (s *sick) WriteAt(p []byte, off int64) (int, error) {
	if s.on.Load() && !s.syncOnly {
		return 0, syscall.EIO
	}
	return s.File.WriteAt(p, off)
}

func (s *sick) Sync() error {
	if s.on.Load() {
		return syscall.EIO
	}
	return s.File.Sync()
}

func TestServerWithAFailedImageLeavesTheSet(t *testing.T) {
	for _, syncOnly := range []bool{false, true} {
		name := "write"
		if syncOnly {
			name = "fsync"
		}
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var on atomic.Bool
				c := newDiskCluster(t, 3, nil)
				c.Change = func(o *Options) {
					servertest.Patient(o)
					if o.ID != record.MustServerID("b") {
						return
					}
					o.OpenImage = func(i image.Options) (*image.Image, error) {
						i.OpenFile = func() (image.File, error) {
							f, err := os.OpenFile(i.Path, os.O_RDWR|os.O_CREATE, 0o600)
							return &sick{f, &on, syncOnly}, err
						}
						return image.Open(i)
					}
				}
				c.Start(0, 1, 2)
				cl := c.Connect(0, "client")
				one := bytes.Repeat([]byte("1"), 4096)
				cl.Write(0, one)
				c.AwaitHealthy(0, 1, 2)
				on.Store(true)
				written := make(chan error, 1)
				go func() { written <- cl.Change(volume.OpWrite, 4096, one, 0) }()
				c.Vol(1).Checkpointer.Ask(1)
				st := c.Await(1, "failed", func(s VolumeStatus) bool { return s.State == StateFailed })
				if !strings.Contains(st.Reason, "image") {
					t.Errorf("reason is %q", st.Reason)
				}
				c.Await(0, "suspended", func(s VolumeStatus) bool { return s.State == StateSuspended })
				if err := c.Forget(0, "b", false); err != nil {
					t.Fatal(err)
				}
				if err := <-written; err != nil {
					t.Fatal(err)
				}
				cl.Write(8192, one)
				on.Store(false)
				c.Kill(1)
				c.Start(1)
				c.AwaitHealthy(0, 1, 2)
				c.EqualImages(0, 1, 2)
			})
		})
	}
}

func TestWritesWaitForSpaceOnEveryInSyncServer(t *testing.T) {
	for i, name := range []string{"master", "slave"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var free atomic.Int64
				free.Store(1 << 40)
				c := newDiskCluster(t, 3, nil)
				c.Change = func(o *Options) {
					o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
						j.MemTableBytes, j.ReserveBytes = 4<<20, 16<<20
						if o.ID == c.Addrs[i].ID {
							j.FreeBytes = func() (int64, error) { return free.Load(), nil }
						}
						return journal.Open(j)
					}
				}
				c.Start(0, 1, 2)
				cl := c.Connect(0, "client")
				one := bytes.Repeat([]byte("1"), 4096)
				cl.Write(0, one)
				for mib := range 2 { // free space is reported below the reserve too
					free.Store(int64(12-mib) << 20)
					for at := range 2 { // both the master's status and its own name it
						c.Await([]int{0, i}[at], "suspended", func(s VolumeStatus) bool {
							return s.State == StateSuspended && strings.Contains(s.Reason, fmt.Sprintf("%d MiB are free", 12-mib)) && strings.Contains(s.Next, c.Options(i).DataDir)
						})
					}
				}
				last := c.Status(0).Last
				waits := cl.Begin(volume.OpWrite, 4096, one, 0)
				// Reads and changes that free space do not wait behind it.
				if err := cl.Change(volume.OpTrim, 8192, nil, 4096); err != nil {
					t.Errorf("trim: %v", err)
				}
				cl.WantRead(0, one)
				if st := c.Status(0); st.Last != last+1 {
					t.Errorf("without space %d changes got a number, want that of the trim", st.Last-last)
				}
				free.Store(1 << 40)
				if err := <-waits; err != nil {
					t.Errorf("write that waited for space: %v", err)
				}
				cl.WantRead(4096, one)
				c.AwaitHealthy(0, 1, 2)
				c.EqualImages(0, 1, 2)
			})
		})
	}
}

// A client that has waited for the io timeout may find a server that it reaches better, or
// ask again here.
func TestWriteWaitingForSpaceTimesOutWithoutAReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var free atomic.Int64
		free.Store(1 << 40)
		c := newDiskCluster(t, 1, nil)
		c.Change = func(o *Options) { o.Files, o.IOTimeout = scarce{free: &free}, 500*time.Millisecond }
		c.Start(0)
		one := bytes.Repeat([]byte("1"), 4096)
		c.Connect(0, "client").Write(0, one)
		free.Store(1 << 20)
		c.Await(0, "out of space", func(s VolumeStatus) bool { return s.State == StateSuspended })
		if err := c.Connect(0, "client").Change(volume.OpWrite, 4096, one, 0); !errors.Is(err, volume.ErrAborted) {
			t.Errorf("reported %v, want ErrAborted", err)
		}
		full := c.awaitEvent(0, client.EventDiskFull, "")
		free.Store(1 << 40)
		c.Await(0, "asked again", func(VolumeStatus) bool { return c.Connect(0, "client").Change(volume.OpWrite, 4096, one, 0) == nil })
		if freed := c.awaitEvent(0, client.EventDiskRoom, ""); freed.Args["path"] != full.Args["path"] || freed.ID < full.ID {
			t.Errorf("reported %+v, then %+v", full, freed)
		}
	})
}

// Once a batch that found no space made the server fail for good.
func TestSuddenlyFullJournalWaitsForSpace(t *testing.T) {
	for i, full := range []string{"master", "slave"} {
		t.Run(full, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var free atomic.Int64
				free.Store(1 << 40)
				c := newDiskCluster(t, 3, nil)
				c.Change = func(o *Options) {
					o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
						j.MemTableBytes, j.ReserveBytes = 4<<20, 16<<20
						j.FreeBytes = func() (int64, error) {
							// The watch, which would have the master refuse in time, sees nothing.
							if o.ID != c.Addrs[i].ID || strings.Contains(string(debug.Stack()), "space.(*Watch)") {
								return 1 << 40, nil
							}
							return free.Load(), nil
						}
						return journal.Open(j)
					}
				}
				c.Start(0, 1, 2)
				cl := c.Connect(0, "client")
				one := bytes.Repeat([]byte("1"), 1<<20)
				cl.Write(0, one)
				c.AwaitHealthy(0, 1, 2)
				free.Store(1 << 20)
				write := func(off int64, data []byte) error { // as long as there is no space, and the io timeout lets it
					answer := make(chan error, 1)
					w := &volume.Write{Kind: volume.OpWrite, Off: off, Len: int64(len(data)), Data: cl.Alloc(len(data)), Done: func(err error) { answer <- err }}
					copy(w.Data, data)
					cl.Submit(t.Context(), w)
					return <-answer
				}
				done := make(chan error, 8)
				for n := range int64(8) {
					data := servertest.Noise(rand.New(rand.NewPCG(1, uint64(n))), 1<<20)
					go func() {
						var err error
						for range 4 { // one batch may still be judged by an older look at the free space
							err = errors.Join(err, write(n<<20, data))
						}
						done <- err
					}()
				}
				st := c.Await(i, "suspended", func(s VolumeStatus) bool { return s.State == StateSuspended && strings.Contains(s.Reason, "space") })
				if st.Next == "" {
					t.Error("status does not say what to do")
				}
				c.Kill(2) // a new link must not find a hole where batches wait
				c.Start(2)
				free.Store(1 << 40)
				for range 8 {
					if err := <-done; err != nil {
						t.Errorf("write that waited for space: %v", err)
					}
				}
				cl.Write(8<<20, one)
				c.AwaitHealthy(0, 1, 2)
				c.EqualImages(0, 1, 2)
			})
		})
	}
}

// readErrors is an image file whose first block cannot be read while on is set.
type readErrors struct {
	image.File
	on *atomic.Bool
}

func (f *readErrors) ReadAt(p []byte, off int64) (int, error) {
	if f.on.Load() && off < 4096 {
		return 0, syscall.EIO
	}
	return f.File.ReadAt(p, off)
}

// An error reply ends the client's file system; the other servers have the bytes.
func TestFailedImageReadGetsNoReply(t *testing.T) {
	for _, servers := range []int{1, 2} {
		t.Run(fmt.Sprintf("%d servers", servers), func(t *testing.T) {
			var on atomic.Bool
			c := newCluster(t, servers, nil)
			c.Change = func(o *Options) {
				if o.ID != record.MustServerID("a") {
					return
				}
				o.OpenImage = func(i image.Options) (*image.Image, error) {
					i.OpenFile = func() (image.File, error) {
						f, err := os.OpenFile(i.Path, os.O_RDWR|os.O_CREATE, 0o600)
						return &readErrors{f, &on}, err
					}
					return image.Open(i)
				}
			}
			for i := range servers {
				c.Start(i)
			}
			cl := c.Connect(0, "client")
			cl.Write(0, bytes.Repeat([]byte("1"), 8192))
			c.AwaitHealthy(0)
			on.Store(true)
			err := cl.ReadAt(t.Context(), make([]byte, 4096), 0)
			if servers == 1 {
				if errors.Is(err, volume.ErrAborted) || !errors.Is(err, syscall.EIO) {
					t.Errorf("read on the only server: %v, want EIO", err)
				}
				return
			}
			if !errors.Is(err, volume.ErrAborted) {
				t.Errorf("read: %v, want ErrAborted", err)
			}
			st := c.Await(0, "failed", func(s VolumeStatus) bool { return s.State == StateFailed })
			if !strings.Contains(st.Reason, "image") {
				t.Errorf("reason is %q", st.Reason)
			}
		})
	}
}

// The saved state of a resync says which extents the image has. They are gone with it.
func TestImageLostDuringAResyncIsCopiedInFull(t *testing.T) {
	for name, found := range map[string]int{"empty": 0, "another one": servertest.VolumeSize} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { loseCopied(t, servertest.Noise(servertest.Seeded(t), found)) })
		})
	}
}

// loseCopied lets a server find another image than the one it was copying to.
func loseCopied(t *testing.T, found []byte) {
	c := newDiskCluster(t, 3, servertest.Patient)
	r := servertest.Seeded(t)
	c.Start(0, 1, 2)
	cl := c.Connect(0, "client")
	cl.Write(0, servertest.Noise(r, 64<<10))
	cl.Write(servertest.VolumeSize/2, servertest.Noise(r, 64<<10))
	c.AwaitHealthy(0, 1, 2)
	c.Stop(2, false)
	if err := c.Forget(0, "c", false); err != nil {
		t.Fatal(err)
	}
	// As if the server had died when it had copied all but the last extent.
	o := c.Options(2)
	j, err := journal.Open(journal.Options{Dir: datadir.JournalDir(o.DataDir), Logger: o.Logger})
	if err != nil {
		t.Fatal(err)
	}
	logs, err := servertest.LogsByName(j)
	if err != nil {
		t.Fatal(err)
	}
	h, _, err := datadir.LoadHard(logs["vol0"])
	if err != nil || h.Checkpoint == 0 {
		t.Fatalf("saved state %+v, %v", h, err)
	}
	h.Resync = &saved.Resync{Base: h.Checkpoint, High: h.Checkpoint, Offset: servertest.VolumeSize - 64<<10}
	p, err := logs["vol0"].Write(journal.Batch{Meta: datadir.MetaOps(&saved.Store{Hard: &h})})
	if err == nil {
		err = p.Wait()
	}
	if err = errors.Join(err, j.Close(), os.WriteFile(filepath.Join(o.DataDir, "images", "vol0.img"), found, 0o600)); err != nil {
		t.Fatal(err)
	}
	c.Start(2)
	c.AwaitHealthy(0, 1, 2)
	c.EqualImages(0, 1, 2)
}

// The last in-sync server of a volume failed for one sector, and with it everything
// that could still be read.
func TestLastInSyncServerSurvivesAnUnreadableSector(t *testing.T) {
	var on atomic.Bool
	c := newCluster(t, 2, nil)
	c.Change = func(o *Options) {
		if o.ID != record.MustServerID("a") {
			return
		}
		o.OpenImage = func(i image.Options) (*image.Image, error) {
			i.OpenFile = func() (image.File, error) {
				f, err := os.OpenFile(i.Path, os.O_RDWR|os.O_CREATE, 0o600)
				return &readErrors{f, &on}, err
			}
			return image.Open(i)
		}
	}
	c.Start(0, 1)
	cl := c.Connect(0, "client")
	one := bytes.Repeat([]byte("1"), 4096)
	cl.Write(0, one)
	cl.Write(8192, one)
	c.AwaitHealthy(0, 1)
	c.Stop(1, false)
	if err := c.Forget(0, "b", true); err != nil {
		t.Fatal(err)
	}
	c.Await(0, "degraded", func(s VolumeStatus) bool { return s.State == StateDegraded })
	on.Store(true)
	if err := cl.ReadAt(t.Context(), make([]byte, 4096), 0); errors.Is(err, volume.ErrAborted) || !errors.Is(err, syscall.EIO) {
		t.Errorf("read: %v, want EIO", err)
	}
	cl.Write(4096, one)
	st := c.Status(0)
	if st.State != StateDegraded || st.Counters["image_reads_failed"] != 1 || !strings.Contains(st.Reason, "reads of 4096 bytes at 0 fail") {
		t.Errorf("status is %s (%s), counters %v", st.State, st.Reason, st.Counters)
	}
	on.Store(false)
	cl.WantRead(0, one)
	if s := c.Status(0).Scrub; s.LostBytes > 0 || s.RepairedBlocks > 0 {
		t.Errorf("after the failure has passed: %+v", s)
	}
}
