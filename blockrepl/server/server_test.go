package server_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestOneServerKeepsWritesOverRestarts(t *testing.T) {
	for _, how := range []string{"stop", "kill"} {
		t.Run(how, func(t *testing.T) {
			c := newCluster(t, 1, nil)
			r := servertest.Seeded(t)
			c.Start(0)
			a, b, z := servertest.Noise(r, 4096), text(r, 100000), make([]byte, 8192)
			cl := c.Connect(0, "client")
			cl.Write(0, a)
			cl.Write(512, b)
			cl.Write(4096*3, z)
			if err := cl.Change(volume.OpTrim, 65536, nil, 4096); err != nil {
				t.Fatal(err)
			}
			want := make([]byte, 1<<20)
			copy(want, a)
			copy(want[512:], b)
			clear(want[4096*3 : 4096*3+8192])
			clear(want[65536 : 65536+4096])
			cl.WantRead(0, want)
			if how == "stop" {
				c.Stop(0, true)
			} else {
				c.Kill(0)
			}
			c.Start(0)
			cl = c.Connect(0, "client")
			cl.WantRead(0, want)
			cl.Write(7, []byte("after"))
			copy(want[7:], "after")
			cl.WantRead(0, want)
		})
	}
}

func TestThreeServersHoldTheSameData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, nil)
		r := servertest.Seeded(t)
		c.Start(0, 1, 2)
		cl := c.Connect(0, "client")
		want := make([]byte, 1<<20)
		for range 200 {
			p := servertest.Noise(r, 512*(1+r.IntN(16)))
			off := r.IntN(len(want) - len(p))
			cl.Write(int64(off), p)
			copy(want[off:], p)
		}
		cl.WantRead(0, want)
		for i := range 3 {
			c.ConnectAs(i, volume.ClientInfo{Identity: "reader", ReadOnly: true}).WantRead(0, want)
		}
		c.AwaitHealthy(0, 1, 2)
		c.EqualImages(0, 1, 2)
	})
}

func TestWritesThroughASlave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, nil)
		r := servertest.Seeded(t)
		c.Start(0, 1, 2)
		cl := c.Connect(1, "client")
		p := servertest.Noise(r, 4096)
		cl.Write(4096, p)
		cl.WantRead(4096, p)
		c.ConnectAs(0, volume.ClientInfo{Identity: "reader", ReadOnly: true}).WantRead(4096, p)
		c.ConnectAs(2, volume.ClientInfo{Identity: "reader", ReadOnly: true}).WantRead(4096, p)
		c.EqualImages(0, 1, 2)
	})
}

func TestStaleExportReadsWithoutAMaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, nil)
		c.Start(0, 1, 2)
		cl := c.Connect(0, "client")
		p := bytes.Repeat([]byte("x"), 4096)
		cl.Write(0, p)
		c.EqualImages(0, 1, 2)
		c.Kill(0)
		c.ConnectAs(1, volume.ClientInfo{Identity: "client", StaleOK: true}).WantRead(0, p)
		stale := c.ConnectAs(1, volume.ClientInfo{Identity: "client", StaleOK: true})
		if err := stale.Change(volume.OpWrite, 0, p, 0); err == nil {
			t.Fatal("a stale export took a write")
		}
	})
}

func TestDataDirectoryIsLocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		c.Start(0)
		s, err := NewServer(c.Options(0))
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Start(t.Context()); !errors.Is(err, datadir.ErrInUse) {
			t.Fatalf("second server on one data directory: got %v, want ErrInUse", err)
		}
	})
}

func TestOptionsAreChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		for _, q := range []struct {
			want   string
			change func(*Options)
		}{
			{"cluster", func(o *Options) { o.Cluster = "" }},
			{"id", func(o *Options) { o.ID = record.ServerID{} }},
			{"data", func(o *Options) { o.DataDir = "" }},
			{"listed twice", func(o *Options) { o.Servers = append(o.Servers, o.Servers[0]) }},
			{"not in the list", func(o *Options) { o.ID = record.MustServerID("z") }},
			{"listen", func(o *Options) { o.Peers = "" }},
			{"insecure", func(o *Options) { o.Servers[1].Addr = "192.0.2.1:10810" }},
			{"insecure", func(o *Options) { o.Peers = "0.0.0.0:10810" }},
			{"multiple of 512", func(o *Options) { o.Volumes[0].Size = 1000 }},
			{"multiple of 512", func(o *Options) { o.Volumes[0].Size = 0 }},
			{"name", func(o *Options) { o.Volumes[0].Name = "../x" }},
			{"empty", func(o *Options) { o.Volumes[0].Servers = nil }},
			{"no server is called z", func(o *Options) { o.Volumes[0].Servers = []record.ServerID{record.MustServerID("z")} }},
			{"listed twice", func(o *Options) { o.Volumes = append(o.Volumes, o.Volumes[0]) }},
			{"also that of", func(o *Options) {
				v := o.Volumes[0]
				v.Name, v.Image = "vol1", "/x"
				w := v
				w.Name = "vol2"
				o.Volumes = append(o.Volumes, v, w)
			}},
		} {
			o := c.Options(0)
			o.Servers = slices.Clone(o.Servers)
			q.change(&o)
			if _, err := NewServer(o); err == nil || !strings.Contains(err.Error(), q.want) {
				t.Errorf("want an error about %q, got %v", q.want, err)
			}
		}
	})
}

func TestDataOfAnotherServerIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		c.Start(0)
		c.Kill(0)
		for _, change := range []func(*Options){
			func(o *Options) { o.ID = c.Addrs[1].ID; o.Peers = c.Addrs[1].Addr },
			func(o *Options) { o.Cluster = "other" },
		} {
			o := c.Options(0)
			change(&o)
			s, err := NewServer(o)
			if err != nil {
				t.Fatal(err)
			}
			if err := s.Start(t.Context()); !errors.Is(err, datadir.ErrIdentity) {
				t.Errorf("got %v, want ErrIdentity", err)
			}
		}
		path := filepath.Join(c.Options(0).DataDir, "identity")
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, bytes.Replace(b, []byte(`"incarnation": "`), []byte(`"incarnation": "0`), 1), 0o600); err != nil {
			t.Fatal(err)
		}
		s, err := NewServer(c.Options(0))
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Start(t.Context()); !errors.Is(err, datadir.ErrIdentity) {
			t.Errorf("damaged identity: got %v, want ErrIdentity", err)
		}
	})
}

func TestStopIsIdempotentAndSafeConcurrently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, nil)
		c.Start(0, 1, 2)
		cl := c.Connect(0, "client")
		ends := make(chan error, 64)
		for n := range 64 {
			go func() { ends <- cl.Change(volume.OpWrite, int64(n*4096), bytes.Repeat([]byte("x"), 4096), 0) }()
		}
		var wg sync.WaitGroup
		for range 4 {
			for _, s := range c.Servers {
				wg.Go(func() {
					if err := s.Stop(t.Context(), true); err != nil {
						t.Errorf("Stop: %v", err)
					}
				})
			}
		}
		wg.Wait()
		for range 64 {
			if err := <-ends; err != nil && !errors.Is(err, volume.ErrAborted) {
				t.Errorf("write during a stop: got %v, want nil or volume.ErrAborted", err)
			}
		}
		if _, err := c.Vol(0).Connect(t.Context(), volume.ClientInfo{}); !errors.Is(err, volume.ErrStopped) {
			t.Errorf("Connect after Stop: got %v, want ErrStopped", err)
		}
		if s, err := NewServer(c.Options(0)); err != nil || s.Close() != nil {
			t.Errorf("closing a server that was never started: %v", err)
		}
	})
}

// Bug: the master's own records, such as changes of the in-sync set, counted as client writes and throttled a
// resync.
func TestInternalRecordsDoNotCountAsClientWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 1, nil)
		c.Start(0)
		c.AwaitHealthy(0)
		busy := func() bool { return c.Vol(0).Share.NewGate(pacer.Heal).Portion(1<<30) < 1<<30 }
		if st := c.Status(0); st.Last == 0 || busy() {
			t.Errorf("busy is %t after %d records of the server's own", busy(), st.Last)
		}
		c.Connect(0, "client").Write(0, make([]byte, 512))
		if !busy() {
			t.Error("a client's write does not make the volume busy")
		}
	})
}
