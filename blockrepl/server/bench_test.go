package server_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// BenchmarkWrite is the way of a 4 KiB write through the whole server, without the
// NBD door: depth writes under way, over loopback, on the test's file system.
func BenchmarkWrite(b *testing.B) {
	for _, servers := range []int{1, 3} {
		for _, depth := range []int{1, 32} {
			b.Run(fmt.Sprintf("servers=%d/depth=%d", servers, depth), func(b *testing.B) { benchWrite(b, servers, depth) })
		}
	}
}

func benchCluster(b *testing.B, servers int) *volume.Conn {
	c := &servertest.Cluster{Dir: b.TempDir(), Servers: make([]*Server, servers)}
	c.Volume = volume.Options{Name: "vol0", Size: 1 << 30}
	for i := range servers {
		c.Addrs = append(c.Addrs, ServerAddr{ID: record.MustServerID(string(rune('a' + i))), Addr: porttest.Reserve(b)})
		c.Volume.Servers = append(c.Volume.Servers, c.Addrs[i].ID)
	}
	for i := range servers {
		o := c.Options(i)
		o.Logger, o.OpenJournal = slog.New(slog.NewTextHandler(io.Discard, nil)), nil
		s, err := NewServer(o)
		if err != nil {
			b.Fatal(err)
		}
		if err := s.Start(context.Background()); err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { s.Close() })
		c.Servers[i] = s
	}
	conn, err := c.Vol(0).Connect(b.Context(), volume.ClientInfo{Identity: "bench"})
	if err != nil {
		b.Fatal(err)
	}
	return conn
}

func benchWrite(b *testing.B, servers, depth int) {
	conn := benchCluster(b, servers)
	r := rand.New(rand.NewPCG(2, 2))
	b.SetBytes(4096)
	b.ReportAllocs()
	b.ResetTimer()
	writeBlocks(b, conn, depth, 4096, b.N, func(int) int64 { return 4096 * r.Int64N(1<<18) })
}

// writeBlocks makes n writes of a size, depth at once, and waits for all.
func writeBlocks(b *testing.B, conn *volume.Conn, depth, size, n int, at func(i int) int64) {
	payload := servertest.Noise(rand.New(rand.NewPCG(1, 1)), size)
	slots := make(chan *volume.Write, depth)
	for range depth {
		w := &volume.Write{Kind: volume.OpWrite, Len: int64(size)}
		w.Done = func(err error) {
			if err != nil {
				b.Error(err)
			}
			slots <- w
		}
		slots <- w
	}
	for i := range n {
		w := <-slots
		w.Data, w.Off = conn.Alloc(size), at(i)
		copy(w.Data, payload)
		conn.Submit(b.Context(), w)
	}
	for range depth {
		<-slots
	}
}

// BenchmarkReadNow is a 4 KiB read on the master, under its lease.
func BenchmarkReadNow(b *testing.B) {
	conn := benchCluster(b, 1)
	p := make([]byte, 4096)
	b.SetBytes(4096)
	b.ReportAllocs()
	for n := range b.N {
		for {
			ok, err := conn.ReadNow(p, 4096*int64(n%1000))
			if err != nil {
				b.Fatal(err)
			}
			if ok {
				break
			}
			if err := conn.ReadAt(b.Context(), p, 4096*int64(n%1000)); err != nil { // into the page cache
				b.Fatal(err)
			}
		}
	}
}
