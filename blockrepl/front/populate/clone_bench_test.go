package populate_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

var (
	benchDir     = flag.String("clone-dir", "", "the `directory` for the servers of BenchmarkClone")
	benchMiB     = flag.Int64("clone-mib", 10<<10, "the data of the source")
	benchServers = flag.Int("clone-servers", 3, "the copies of the source")
	benchScatter = flag.Bool("clone-scatter", false, "write every other block only, so that each is an extent")
	benchAtOnce  = flag.Int("clone-at-once", 1, "the clones that run together")
)

// BenchmarkClone measures the time of a clone, the space that it takes on each server, and the longest wait of a
// client that writes and reads the source meanwhile:
//
//	go test ./blockrepl/front/populate -run '^$' -bench Clone -benchtime 3x -timeout 1h -clone-dir /mnt/xfs
func BenchmarkClone(b *testing.B) {
	if *benchDir == "" {
		b.Skip("needs -clone-dir")
	}
	c := benchCluster(b)
	admin, conn := c.Operator(0), fillSource(b, c)
	must := func(_ any, err error) {
		if err != nil {
			b.Error(err)
		}
	}
	must(admin.Snapshot(b.Context(), "src", client.SnapshotRequest{Name: "gold"}))
	before, _ := datadir.OSFiles{}.Free(*benchDir)
	stop, longest := useSource(b, conn)
	n := 0
	for b.Loop() {
		var all sync.WaitGroup
		for range *benchAtOnce {
			q := client.CloneRequest{At: "gold", To: fmt.Sprint("clone", n)}
			all.Go(func() { must(admin.Clone(b.Context(), "src", q, nil)) })
			n++
		}
		all.Wait()
	}
	stop()
	after, _ := datadir.OSFiles{}.Free(*benchDir)
	b.ReportMetric(float64(before-after)/float64(n**benchServers<<20), "MiB/copy")
	b.ReportMetric(longest.Seconds()*1e3, "ms-longest-wait")
}

func benchCluster(b *testing.B) *servertest.Cluster {
	dir, err := os.MkdirTemp(*benchDir, "clone")
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { os.RemoveAll(dir) })
	c := &servertest.Cluster{}
	for i := range *benchServers {
		c.Addrs = append(c.Addrs, server.ServerAddr{ID: record.MustServerID(string(rune('a' + i))), Addr: porttest.Reserve(b)})
	}
	for _, a := range c.Addrs {
		s, err := server.NewServer(server.Options{Cluster: "bench", ID: a.ID, DataDir: filepath.Join(dir, a.ID.String()), Peers: a.Addr, Servers: c.Addrs, PeerTimeout: 10 * time.Second})
		if err == nil {
			err = s.Start(b.Context())
		}
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { s.Stop(context.Background(), false) })
		servertest.APIOf(s)
		c.Servers = append(c.Servers, s)
	}
	return c
}

// fillSource creates and writes the source, and returns a connection to it.
func fillSource(b *testing.B, c *servertest.Cluster) *volume.Conn {
	piece, stride := int64(1<<20), int64(1<<20)
	if *benchScatter {
		piece, stride = 4096, 8192
	}
	size := *benchMiB << 20 / piece * stride
	if _, err := c.Operator(0).Create(b.Context(), "src", client.CreateRequest{SizeBytes: size, Copies: len(c.Servers), KeepBytes: 64 << 20}); err != nil {
		b.Fatal(err)
	}
	conn, err := c.Servers[0].Volume("src").Connect(b.Context(), volume.ClientInfo{Identity: "bench"})
	if err != nil {
		b.Fatal(err)
	}
	noise, slots := servertest.Noise(rand.New(rand.NewPCG(1, 1)), int(piece)), make(chan struct{}, min(256, 16<<20/piece))
	for off := int64(0); off < size; off += stride {
		slots <- struct{}{}
		submit(b, conn, off, noise, func() { <-slots })
	}
	for range cap(slots) {
		slots <- struct{}{}
	}
	return conn
}

func submit(b *testing.B, conn *volume.Conn, off int64, data []byte, done func()) {
	w := &volume.Write{Kind: volume.OpWrite, Off: off, Len: int64(len(data)), Data: conn.Alloc(len(data)), Done: func(err error) {
		if done(); err != nil {
			b.Error(err)
		}
	}}
	copy(w.Data, data)
	conn.Submit(b.Context(), w)
}

// useSource writes random blocks and reads them back until stop is called.
func useSource(b *testing.B, conn *volume.Conn) (stop func(), longest *time.Duration) {
	var user sync.WaitGroup
	ctx, cancel := context.WithCancel(b.Context())
	longest = new(time.Duration)
	user.Go(func() {
		r, done := rand.New(rand.NewPCG(2, 2)), make(chan struct{}, 1)
		for p := servertest.Noise(r, 4096); ctx.Err() == nil; {
			off, began := 4096*r.Int64N(conn.Size()/4096), time.Now()
			submit(b, conn, off, p, func() { done <- struct{}{} })
			<-done
			written := time.Now()
			if err := conn.ReadAt(b.Context(), p, off); err != nil {
				b.Error(err)
			}
			*longest = max(*longest, written.Sub(began), time.Since(written))
		}
	})
	return func() { cancel(); user.Wait() }, longest
}
