package volume_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A server that wakes from a long sleep asks the kernel about its clients before it
// does anything else, also about those whose writes were taken in before the sleep.
func TestWaitingWriteOfADepartedClientIsDroppedAfterASleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slept, gone atomic.Bool
		c := servertest.NewMemCluster(t, 2, nil)
		c.Change = func(o *server.Options) {
			if clock := o.Clock; o.ID == record.MustServerID("b") {
				o.Clock = func() replica.Time {
					if slept.Load() {
						return clock().Add(10 * time.Second)
					}
					return clock()
				}
			}
		}
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		cl := c.ConnectAs(1, volume.ClientInfo{Identity: "client", Gone: gone.Load})
		cl.Write(0, bytes.Repeat([]byte("1"), 512))
		c.Kill(0)
		c.Await(1, "suspended", func(s client.VolumeStatus) bool { return s.State == client.StateSuspended })
		done := make(chan error, 1)
		go func() { done <- cl.Change(volume.OpWrite, 0, bytes.Repeat([]byte("2"), 512), 0) }()
		c.Await(1, "waiting", func(client.VolumeStatus) bool { return cl.Waits() })
		gone.Store(true) // nobody asks while the write waits
		slept.Store(true)
		if err := <-done; !errors.Is(err, volume.ErrAborted) {
			t.Errorf("write: %v, want ErrAborted", err)
		}
		gone.Store(false)
		c.Start(0)
		c.AwaitHealthy(0, 1)
		cl = c.Connect(1, "client")
		wantRead(t, cl, 0, bytes.Repeat([]byte("1"), 512))
	})
}

// A client receives only errors that have an errno, whatever the state machine returns.
func TestErrorWithoutAnErrnoNeverReachesTheClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewMemCluster(t, 1, nil)
		c.Start(0)
		cl := c.Connect(0, "client")
		if reported := cl.CompleteWith(replica.ErrFenced); !errors.Is(reported, volume.ErrAborted) {
			t.Errorf("reported %v, want ErrAborted", reported)
		}
	})
}

// A loop that waited for its disk did not send its clients away either.
func TestHungServerDisconnectsItsClients(t *testing.T) {
	short := func(o *server.Options) { o.IOTimeout = 100 * time.Millisecond }
	servertest.InBubble(t, 1, short, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		write, read := c.Connect(0, "client"), c.Connect(0, "client")
		write.Write(0, bytes.Repeat([]byte("1"), 4096))
		hung, hang := make(chan struct{}), make(chan struct{})
		c.Vol(0).OnLoop(func() { close(hung); <-hang })
		<-hung               // from here no turn renews the lease
		c.Vol(0).DropLease() // the read needs a turn
		answers := make(chan error, 2)
		go func() { answers <- write.Change(volume.OpWrite, 0, bytes.Repeat([]byte("2"), 4096), 0) }()
		go func() { answers <- read.ReadAt(t.Context(), make([]byte, 512), 0) }()
		for range 2 {
			if err := <-answers; !errors.Is(err, volume.ErrAborted) {
				t.Errorf("answered with %v, want ErrAborted", err)
			}
		}
		close(hang)
	})
}

// A hole that was seen before the image was replaced must not count.
func TestProbeOfAReplacedImageIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 1, nil)
		c.Start(0)
		cl := c.Connect(0, "db1")
		cl.Write(0, []byte("x"))
		c.Await(0, "applied", func(s client.VolumeStatus) bool { return s.Applied == s.Last })
		v := c.Vol(0)
		at, imageGen := cl.ZeroAt(64<<10, 64<<10)
		if at == 0 {
			t.Fatal("the hole is not seen")
		}
		for _, want := range []bool{true, false} {
			if cl.AdmitsHole(at, imageGen) != want {
				t.Errorf("the look counts: %v, want %v", !want, want)
			}
			v.ReplaceImage()
		}
		if err := v.Image.Close(); err != nil {
			t.Fatal(err)
		}
		if at, _ := cl.ZeroAt(64<<10, 64<<10); at != 0 {
			t.Error("a closed image is a hole")
		}
	})
}

// Bug: a resend of records that the slave had acknowledged meanwhile closed the link of all volumes, if those records had
// left both the ring and the journal.
func TestResendSkipsTheRecordsThatEveryCopyHas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewMemCluster(t, 2, nil)
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		cl := c.Connect(0, "client")
		cl.Write(0, []byte("trimmed"))
		c.Await(0, "trimmed", func(s client.VolumeStatus) bool { return s.FirstKept > s.Last })
		cl.Write(0, []byte("kept"))
		v, last := c.Vol(0), record.Seq(c.Status(0).Last)
		v.EvictRecords()
		if m, err := v.Frame(1, last-1); m != nil || err != nil {
			t.Errorf("only trimmed records: got %v, %v; want nothing to send", m, err)
		}
		if m, err := v.Frame(1, last); err != nil || m == nil || m.Records[0].Seq != last {
			t.Errorf("got %v, %v; want record %d", m, err, last)
		}
	})
}

// A volume whose loop hung stopped all others on the same link, once its inbox was
// full.
func TestHungVolumeDoesNotBlockTheLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewMemCluster(t, 2, nil)
		c.Change = func(o *server.Options) {
			second := c.Volume
			second.Name = "vol1"
			o.Volumes = append(o.Volumes, second)
		}
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		r := servertest.Seeded(t)
		one := servertest.Noise(r, 4096)
		first, second := c.ConnectTo(0, "vol0"), c.ConnectTo(0, "vol1")
		first.Write(0, one)
		second.Write(0, one)
		hang := make(chan struct{})
		wake := sync.OnceFunc(func() { close(hang) })
		t.Cleanup(wake)
		v := c.Vol(1)
		v.OnLoop(func() {
			v.FillInbox()
			<-hang
		})
		done := make(chan error, 1)
		go func() { done <- first.Change(volume.OpWrite, 4096, one, 0) }()
		for i := range int64(20) {
			second.Write(i*4096, one)
		}
		wake()
		if err := <-done; err != nil {
			t.Error(err)
		}
		c.AwaitHealthy(0, 1)
		first.Write(8192, one)
		c.EqualImages(0, 1)
	})
}

// While the loop hung (a disk), a client's requests stayed in the inbox after the
// client had gone and its share of opsBytesMax was given to the next one.
func TestHungLoopBoundsQueuedOperations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewMemCluster(t, 1, nil)
		c.Start(0)
		first := c.Connect(0, "client")
		first.Write(0, make([]byte, 512))
		first.Read(0, 512) // from now on clients are let in without a word of the loop's
		v := c.Vol(0)
		hang, hung := make(chan struct{}), make(chan struct{})
		wake := sync.OnceFunc(func() { close(hang) })
		t.Cleanup(wake)
		v.OnLoop(func() { close(hung); <-hang })
		<-hung
		r := servertest.Seeded(t)
		data := servertest.Noise(r, 8<<20)
		for range 6 { // six times a client comes, sends 128 MiB, and goes
			cl := c.ConnectAs(0, volume.ClientInfo{Identity: "client", Takeover: true})
			for i := range int64(16) {
				w := &volume.Write{Kind: volume.OpWrite, Off: (i % 2) << 23, Len: 8 << 20, Data: cl.Alloc(8 << 20), Done: func(error) {}}
				copy(w.Data, data)
				cl.Submit(context.Background(), w)
			}
			if err := cl.Close(); err != nil {
				t.Error(err)
			}
		}
		if n := v.QueuedBytes(); n > volume.OpsBytesMax {
			t.Errorf("%d MiB of operations wait for the loop, at most %d were meant", n>>20, int64(volume.OpsBytesMax)>>20)
		}
		wake()
	})
}

// The size that a resize had brought became durable with a checkpoint whose fsync had
// begun before it. After a power cut that took the longer end of the image's file the
// server did not start any more.
func TestPowerCutAfterAResizeLeavesAShortImage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 1, nil)
		c.Start(0)
		c.Vol(0).Checkpointer.Dirtied(math.MinInt64 / 2) // no checkpoint comes by itself
		cl := c.Connect(0, "client")
		one := bytes.Repeat([]byte("1"), 4096)
		cl.Write(0, one)
		v := c.Vol(0)
		c.Await(0, "applied", func(s client.VolumeStatus) bool { return s.Applied == s.Last })
		before := v.Applier.Applied()
		if err := v.Checkpoint(); err != nil { // the fsync of the checkpoint below
			t.Fatal(err)
		}
		if _, err := servertest.Command[client.ResizeReport](t.Context(), v, "resize", `{"size_bytes":33554432}`); err != nil {
			t.Fatal(err)
		}
		c.Await(0, "resized", func(s client.VolumeStatus) bool { return s.SizeBytes == 2*servertest.VolumeSize })
		cl.Write(servertest.VolumeSize, one)
		c.Await(0, "applied", func(s client.VolumeStatus) bool { return s.Applied == s.Last })
		v.ReportSynced(before)
		c.Await(0, "checkpoint", func(s client.VolumeStatus) bool { return s.Checkpoint == uint64(before) })
		c.Kill(0)
		if err := os.Truncate(v.Path(), servertest.VolumeSize); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		cl = c.Connect(0, "client")
		wantRead(t, cl, 0, one)
		wantRead(t, cl, servertest.VolumeSize, one)
		wantRead(t, cl, servertest.VolumeSize+4096, make([]byte, 4096))
		c.Vol(0).Checkpointer.Ask(1)
		c.Await(0, "checkpoint", func(s client.VolumeStatus) bool { return s.Checkpoint == s.Last })
		c.Stop(0, false)
		if err := os.Truncate(v.Path(), servertest.VolumeSize); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		if st := c.Status(0); st.State != client.StateFailed || !strings.Contains(st.Reason, "too small") {
			t.Errorf("with an image cut after the checkpoint it is %s: %s", st.State, st.Reason)
		}
	})
}

// A device that grew was zeroed for minutes, in which nothing was applied, and nothing
// said so.
func TestStatusShowsZeroingProgress(t *testing.T) {
	c := servertest.NewCluster(t, 1, nil)
	c.Start(0)
	progress, end := c.Servers[0].Volume("vol0").Growing()
	shown := func() *client.WorkStatus {
		st, _ := servertest.Ask[client.Status](t, c.Servers[0], "GET", "/v1/status", "")
		return st.Volumes[0].Work
	}
	if got := shown(); got != nil {
		t.Errorf("before there is anything to zero: %+v", got)
	}
	for _, done := range []int64{0, 400} {
		progress(done, 1000)
		if got := shown(); got == nil || got.What != "resize" || got.DoneBytes != done || got.TotalBytes != 1000 {
			t.Errorf("work: %+v, want resize: %d of 1000", got, done)
		}
	}
	end()
	if got := shown(); got != nil {
		t.Errorf("work that has ended: %+v", got)
	}
}

// Restored data is archived once, in the first base, and not also as records.
func TestVolumeIsArchivedWhenItIsFilled(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	servertest.InBubble(t, 1, func(o *server.Options) { o.Archive = &uploader.Options{Store: store} }, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.Vol(0).SetInitializing(true)
		c.Connect(0, "db1").Write(0, []byte("1"))
		time.Sleep(time.Minute) // virtual time
		if st := c.Vol(0).Archived(); st.Number != 0 {
			t.Errorf("while it is filled: %+v", st)
		}
		c.Vol(0).SetInitializing(false)
		c.AwaitArchive(0)
	})
}

// Bug: a lagging slave offered new clients the size from before a resize. A connected client may use the new
// size as soon as it learns it from any server.
func TestClientOfALaggingSlaveWaitsForTheSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const grown = 2 * servertest.VolumeSize
		c := servertest.NewDiskCluster(t, 2, nil)
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		standing := c.ConnectAs(1, volume.ClientInfo{Identity: "client", ReadOnly: true})
		c.Vol(1).Applier.Pause()
		release := sync.OnceFunc(c.Vol(1).Applier.Resume)
		defer release()
		c.Must(servertest.Command[client.ResizeReport](t.Context(), c.Vol(0), "resize", fmt.Sprintf(`{"size_bytes":%d}`, grown)))
		c.Await(0, "resized", func(s client.VolumeStatus) bool { return s.SizeBytes == grown })
		var clients sync.WaitGroup
		clients.Go(func() {
			conn, err := c.Vol(1).Connect(t.Context(), volume.ClientInfo{Identity: "client"})
			if err != nil {
				t.Errorf("connect to b: %v", err)
			} else if conn.Size() != grown {
				t.Errorf("b offered %d bytes, want %d", conn.Size(), grown)
			}
		})
		clients.Go(func() {
			if size, err := standing.SizeNow(t.Context()); err != nil || size != grown {
				t.Errorf("b says %d bytes, %v to a client that is connected, want %d", size, err, grown)
			}
		})
		synctest.Wait()
		release()
		clients.Wait()
	})
}

// Bug: a lagging slave offered a writable disk although another client had attached, so that every write failed.
func TestLaggingSlaveOffersAHeldVolumeReadOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 2, nil)
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.Vol(1).Applier.Pause()
		release := sync.OnceFunc(c.Vol(1).Applier.Resume)
		defer release()
		c.Connect(0, "first").Write(0, []byte("1"))
		var second sync.WaitGroup
		second.Go(func() {
			conn, err := c.Vol(1).Connect(t.Context(), volume.ClientInfo{Identity: "second"})
			if err != nil {
				t.Errorf("connect to b: %v", err)
			} else if !conn.ReadOnly() {
				t.Error("b offered a writable disk while another client holds the volume")
			}
		})
		synctest.Wait()
		release()
		second.Wait()
	})
}

func wantRead(t *testing.T, cl *servertest.Conn, off int64, want []byte) {
	t.Helper()
	if got := cl.Read(off, len(want)); !bytes.Equal(got, want) {
		t.Fatalf("read at %d: got %x…, want %x…", off, got[:16], want[:16])
	}
}
