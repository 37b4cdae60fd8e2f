package server_test

import (
	"bytes"
	"errors"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestWriteOutOfRangeIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 1, nil)
		c.Start(0)
		cl := c.Connect(0, "client")
		for _, w := range []struct {
			off, n int64
			want   error
		}{
			{servertest.VolumeSize - 511, 512, syscall.ENOSPC},
			{servertest.VolumeSize, 512, syscall.ENOSPC},
			{1 << 62, 1 << 62, syscall.ENOSPC},
			{-1, 512, syscall.EINVAL},
			{0, 0, syscall.EINVAL},
		} {
			if err := cl.Change(volume.OpZero, w.off, nil, w.n); !errors.Is(err, w.want) {
				t.Errorf("zero %d bytes at %d: got %v, want %v", w.n, w.off, err, w.want)
			}
		}
		if err := cl.ReadAt(t.Context(), make([]byte, 512), servertest.VolumeSize-511); !errors.Is(err, syscall.EINVAL) {
			t.Errorf("read beyond the end: got %v, want EINVAL", err)
		}
		cl.Write(servertest.VolumeSize-512, bytes.Repeat([]byte("e"), 512))
	})
}

func TestZeroesAreRecordsWithoutPayload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		c.Start(0)
		cl := c.Connect(0, "client")
		cl.Write(0, bytes.Repeat([]byte("x"), 1<<20))
		before := c.Status(0).JournalBytes
		cl.Write(0, make([]byte, 1<<20))
		if err := cl.Change(volume.OpZero, 0, nil, servertest.VolumeSize); err != nil {
			t.Fatal(err)
		}
		if err := cl.Change(volume.OpTrim, 0, nil, servertest.VolumeSize); err != nil {
			t.Fatal(err)
		}
		if grown := c.Status(0).JournalBytes - before; grown > 3*128 {
			t.Errorf("three zeroings took %d bytes of journal", grown)
		}
		cl.WantRead(0, make([]byte, 1<<20))
		segs, err := cl.Extents(t.Context(), 0, servertest.VolumeSize, 16)
		if err != nil || len(segs) != 1 || !segs[0].Hole || segs[0].Len() != servertest.VolumeSize {
			t.Errorf("extents of a trimmed volume: %+v, %v", segs, err)
		}
	})
}

func TestAnotherIdentityIsOfferedReadOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.Start(0, 1)
		first := c.Connect(0, "db1")
		first.Write(0, bytes.Repeat([]byte("1"), 512))
		c.AwaitHealthy(0, 1)
		c.Await(1, "the holder known", func(s VolumeStatus) bool { return s.Holder == "db1" })
		for i := range 2 {
			second := c.Connect(i, "db2")
			if !second.ReadOnly() {
				t.Errorf("server %d: a held volume was offered writable", i)
			}
			if err := second.Change(volume.OpWrite, 0, []byte("x"), 0); !errors.Is(err, syscall.EPERM) {
				t.Errorf("server %d: write of another identity: got %v, want EPERM", i, err)
			}
		}
		if same := c.Connect(1, "db1"); same.ReadOnly() {
			t.Error("the holder's own second connection is read-only")
		}
		first.Close()
		c.Await(1, "the volume free", func(s VolumeStatus) bool { return s.Holder == "" })
		if third := c.Connect(1, "db2"); third.ReadOnly() {
			t.Error("a free volume was offered read-only")
		}
	})
}

func TestTakeoverDisconnectsTheHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.Start(0, 1)
		first := c.Connect(0, "db1")
		first.Write(0, bytes.Repeat([]byte("1"), 512))
		second := c.ConnectAs(1, volume.ClientInfo{Identity: "db2", Takeover: true})
		second.Write(512, bytes.Repeat([]byte("2"), 512))
		if err := first.Change(volume.OpWrite, 0, bytes.Repeat([]byte("3"), 512), 0); !errors.Is(err, volume.ErrAborted) {
			t.Errorf("write of who was taken over: got %v, want ErrAborted", err)
		}
		second.WantRead(0, bytes.Repeat([]byte("1"), 512))
		if e := c.awaitEvent(0, "takeover", ""); e.Args["client"] != "db2" || e.Args["holder"] != "db1" {
			t.Errorf("got the event %+v, want that db2 took the volume from db1", e)
		}
	})
}

func TestNewerTokenDiscardsTheOlderConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.Start(0, 1)
		old := c.ConnectAs(0, volume.ClientInfo{Identity: "db", Token: 1})
		old.Write(0, bytes.Repeat([]byte("1"), 512))
		renewed := c.ConnectAs(1, volume.ClientInfo{Identity: "db", Token: 2})
		renewed.Write(0, bytes.Repeat([]byte("2"), 512))
		if err := old.Change(volume.OpWrite, 0, bytes.Repeat([]byte("3"), 512), 0); !errors.Is(err, volume.ErrAborted) {
			t.Errorf("write with an older token: got %v, want ErrAborted", err)
		}
		renewed.WantRead(0, bytes.Repeat([]byte("2"), 512))
	})
}

// It was let in, and its writes never got an answer.
func TestConnectionWithAnOlderTokenIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, servertest.Patient)
		c.Start(0, 1)
		c.ConnectAs(1, volume.ClientInfo{Identity: "db", Token: 9}).Write(0, make([]byte, 512))
		for i := range 2 {
			for _, info := range []volume.ClientInfo{{Identity: "db", Token: 8}, {Identity: "db", Token: 8, Takeover: true}} {
				conn, err := c.Vol(i).Connect(t.Context(), info)
				var old *volume.OldTokenError
				if !errors.As(err, &old) || *old != (volume.OldTokenError{Identity: "db", Token: 8, Newest: 9}) {
					t.Errorf("server %d: connection %+v: %v, %v, want token 8 refused for 9", i, info, conn, err)
				}
			}
			for _, info := range []volume.ClientInfo{{Identity: "db", Token: 9}, {Identity: "db", Token: 10}, {Identity: "db"},
				{Identity: "db", Token: 8, ReadOnly: true}, {Identity: "other", Token: 8, Takeover: true}} {
				conn, err := c.Vol(i).Connect(t.Context(), info)
				if err != nil {
					t.Errorf("server %d: connection %+v: %v", i, info, err)
					continue
				}
				conn.Close()
			}
		}
	})
}

// Requests that a connection sent before its client gave it up must not be numbered.
func TestWritesOfADisconnectedClientAreDiscarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 1, nil)
		c.Start(0)
		cl := c.Connect(0, "client")
		cl.Write(0, bytes.Repeat([]byte("1"), 512))
		var gone atomic.Bool
		stalled := c.ConnectAs(0, volume.ClientInfo{Identity: "client", Gone: gone.Load})
		gone.Store(true)
		if err := stalled.Change(volume.OpWrite, 0, bytes.Repeat([]byte("2"), 512), 0); !errors.Is(err, volume.ErrAborted) {
			t.Errorf("write of a gone client: got %v, want ErrAborted", err)
		}
		cl.WantRead(0, bytes.Repeat([]byte("1"), 512))
	})
}

func TestWaitForAMasterTimesOutAndDisconnects(t *testing.T) {
	short := func(o *Options) { o.IOTimeout = 1500 * time.Millisecond }
	inBubble(t, 3, short, func(t *testing.T, c *cluster) {
		c.Start(0, 1, 2)
		cl := c.Connect(1, "client")
		cl.Write(0, bytes.Repeat([]byte("1"), 512))
		reader := c.ConnectAs(1, volume.ClientInfo{Identity: "reader", ReadOnly: true})
		c.Kill(0)
		done := make(chan error, 1)
		go func() { done <- reader.ReadAt(t.Context(), make([]byte, 512), 0) }()
		if err := cl.Change(volume.OpWrite, 0, bytes.Repeat([]byte("2"), 512), 0); !errors.Is(err, volume.ErrAborted) {
			t.Errorf("write without a master: got %v, want ErrAborted", err)
		}
		if err := <-done; !errors.Is(err, volume.ErrAborted) {
			t.Errorf("read without a master: got %v, want ErrAborted", err)
		}
		if !cl.Aborted.Load() {
			t.Error("the connection was not closed")
		}
	})
}

func TestManyWritersOnASharedVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, nil)
		c.Volume.Shared = true
		c.Start(0, 1, 2)
		ends := make(chan error, 6)
		for w := range 6 {
			cl := c.Connect(w%3, "writer"+string(rune('0'+w)))
			go func() {
				p := bytes.Repeat([]byte{byte('0' + w)}, 4096)
				for n := range 50 {
					if err := cl.Change(volume.OpWrite, int64(n*4096), p, 0); err != nil {
						ends <- err
						return
					}
					got := make([]byte, 4096)
					if err := cl.ReadAt(t.Context(), got, int64(n*4096)); err != nil {
						ends <- err
						return
					}
					if !bytes.Equal(got, bytes.Repeat(got[:1], 4096)) {
						ends <- errors.New("torn read")
						return
					}
				}
				ends <- nil
			}()
		}
		for range 6 {
			if err := <-ends; err != nil {
				t.Error(err)
			}
		}
		c.EqualImages(0, 1, 2)
	})
}

func TestResizeReachesEveryServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, servertest.Patient)
		c.startLinked(0, 1, 2)
		cl := c.Connect(1, "client")
		cl.Write(0, bytes.Repeat([]byte("1"), 512))
		c.AwaitLinks(2)
		if _, err := servertest.Command[client.ResizeReport](t.Context(), c.Vol(2), "resize", `{"size_bytes":33554432}`); err != nil {
			t.Fatal(err)
		}
		for i := range 3 {
			c.Await(i, "resized", func(s VolumeStatus) bool { return s.SizeBytes == 2*servertest.VolumeSize })
		}
		cl.Write(2*servertest.VolumeSize-512, bytes.Repeat([]byte("2"), 512))
		for i := range 3 {
			c.Kill(i)
		}
		c.Start(0, 1, 2)
		cl = c.Connect(2, "client")
		cl.WantRead(2*servertest.VolumeSize-512, bytes.Repeat([]byte("2"), 512))
		c.EqualImages(0, 1, 2)
	})
}

// Bug: an impossible size, such as TiB typed for GiB, was numbered and failed every server at every restart.
func TestResizeBeyondTheFileSystemIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		c.Start(0)
		c.AwaitHealthy(0)
		_, err := c.resize(0, record.MaxSize, false)
		c.wantRefused(err)
		cl := c.Connect(0, "client")
		cl.Write(0, bytes.Repeat([]byte("1"), 512))
		c.Await(0, "as it was", func(s VolumeStatus) bool { return s.State == StateHealthy && s.SizeBytes == servertest.VolumeSize })
	})
}

// Requests that a dead master left unanswered are resent only after a server has admitted the client. Others
// wait for a master, as long as one may come, for the size of after a resize.
func TestReconnectingClientDoesNotWaitForAMaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.Connect(1, "client").Write(0, bytes.Repeat([]byte("1"), 512))
		c.Kill(0)
		c.Await(1, "suspended", func(s VolumeStatus) bool { return s.State == StateSuspended })
		for token, wait := range []time.Duration{c.Options(1).PeerTimeout, 0} {
			began := time.Now()
			c.ConnectAs(1, volume.ClientInfo{Identity: "client", Token: uint64(token)})
			if took := time.Since(began); took < wait || took > wait+wait/8 {
				t.Errorf("with token %d it was let in after %v, want %v", token, took, wait)
			}
		}
	})
}
