package uploader_test

import (
	"bytes"
	"context"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// chunkCounter counts the bytes that are stored among the chunks.
type chunkCounter struct {
	objstore.Store
	bytes *atomic.Int64
}

func (c chunkCounter) Put(ctx context.Context, name string, b []byte, once bool) error {
	if strings.Contains(name, "/chunks/") {
		c.bytes.Add(int64(len(b)))
	}
	return c.Store.Put(ctx, name, b, once)
}

// The store loses the records between the bases, so only the servers' own record of changes knows the blocks.
func TestBaseAfterAFailoverOrRestartStoresOnlyTheChangedBlocks(t *testing.T) {
	bucket := &archivetest.Bucket{Logf: t.Logf, Rand: rand.New(rand.NewPCG(1, 1)), Objects: map[string]archivetest.Object{}}
	stored := new(atomic.Int64)
	configure := func(o *server.Options) {
		o.PeerTimeout = historyPeerTimeout
		o.Archive = &uploader.Options{Store: chunkCounter{bucket.At(int(o.ID[0] - 'a')), stored}, Bases: 5 * time.Minute}
	}
	servertest.InBubble(t, 3, configure, func(t *testing.T, c *servertest.Cluster) {
		const size, blocks = 1 << 20, 8
		c.Volume.Size = size
		c.Volume.OnDegraded = roster.Majority
		c.Start(0, 1, 2)
		ctx, r := t.Context(), servertest.Seeded(t)
		want := servertest.Noise(r, size)
		conn := c.Connect(0, "db")
		defer conn.Close()
		conn.Write(0, want)
		time.Sleep(time.Minute)
		a := &archive.Archive{Store: bucket.At(0), Volume: c.Vol(0).UUID()}
		for _, event := range []func(){func() { c.Kill(1) }, func() { c.Start(1) }} {
			before := stored.Load()
			event()
			for range blocks {
				off := r.Int64N(size/4096) * 4096
				copy(want[off:], servertest.Noise(r, 4096))
				conn.Write(off, want[off:off+4096])
			}
			time.Sleep(time.Minute)
			bucket.Lose("/records/", func(all []string) []string { return all })
			conn.Write(0, want[:512]) // a server that only stands by makes no base
			time.Sleep(10 * time.Minute)

			got := make(bytesSink, size)
			plan, err := restore.NewPlan(ctx, a, func(record.Seq, int64) bool { return true })
			if err == nil {
				_, err = plan.Restore(ctx, got, func(int) {})
			}
			if grown := stored.Load() - before; err != nil || !bytes.Equal(got, want) || grown > 2*blocks*4096 {
				t.Fatalf("the bases have stored %d bytes for %d blocks; right content: %v, %v", grown, blocks, bytes.Equal(got, want), err)
			}
		}
	})
}
