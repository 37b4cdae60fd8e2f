package apply

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestCensusCountsOneStateWhileRecordsAreApplied(t *testing.T) {
	const size, before, all = 6 << 20, 100, 300
	for seed := range uint64(4) {
		r := rand.New(rand.NewPCG(seed, 0))
		var recs []*record.Record
		var last record.Pos
		for i := range all {
			off, n := r.Int64N(size/512-100)*512, (r.Int64N(100)+1)*512
			rec := record.NewWrite(off, bytes.Repeat([]byte{byte(i)}, int(n)))
			if i%5 == 0 {
				rec = record.NewTrim(off, n)
			}
			rec.Volume = record.VolumeID{1}
			rec.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, last, 1)
			last = rec.Pos()
			recs = append(recs, rec)
		}
		a, _, img := disks(t, newVolume(t), recs)
		img.UseSums(sumstest.Table())
		must := func(err error) {
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		go a.Run()
		defer a.Close()
		a.To(before)
		must(a.Reach(t.Context(), before))
		content := make([]byte, size)
		must(img.ReadAt(content, 0))
		want, got := sums.NewTally(), sums.NewTally()
		want.CountZeroes(3, 4)
		want.Count(0, sums.Append(nil, 0, content))
		must(img.Forget(1<<20, 2<<20))
		must(img.MarkBad(3*sums.BlockBytes, sums.BlockBytes))

		c, err := a.BeginCensus(got, record.MaxSize)
		must(err)
		a.To(all)
		must(a.Reach(t.Context(), before+50))
		bad, err := c.Scan(t.Context(), nil)
		must(err)
		must(a.Reach(t.Context(), all))
		if differing := got.Digests.Differing(want.Digests); c.Seq != before || differing != nil || !slices.Equal(bad, []int64{3}) {
			t.Errorf("seed %d: at number %d, the ranges %v differ, and the blocks %v are bad", seed, c.Seq, differing, bad)
		}
	}
}

// BenchmarkCensus scans the made-up checksums of a full volume, whose table lies in a file system in memory.
func BenchmarkCensus(b *testing.B) {
	cpuTime := func() time.Duration {
		var u syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	for _, gib := range []int64{100, 1024} {
		b.Run(fmt.Sprint(gib, "GiB"), func(b *testing.B) {
			blocks := gib << 30 / sums.BlockBytes
			table := sums.NewStore(datadirtest.Files{FS: vfs.NewMem()}, "/sums").Open(sums.Options{ID: record.VolumeID{1}, Blocks: blocks, Anew: true, Blank: true})
			list := make([]sums.Sum, 1<<16)
			for i := range list {
				list[i] = sums.Sum(100 + i)
			}
			for lo := int64(0); lo < blocks; lo += int64(len(list)) {
				table.Set(sums.Update{Lo: lo, Hi: lo + int64(len(list)), Sums: list})
				table.Bound()
			}
			img, err := image.Open(image.Options{Path: b.TempDir() + "/image", Size: gib << 30, Create: true})
			if err != nil {
				b.Fatal(err)
			}
			defer img.Close()
			img.UseSums(table)
			a, _ := New(nil, Options{Image: img})
			began := cpuTime()
			for b.Loop() {
				tally := sums.NewTally()
				c, err := a.BeginCensus(tally, record.MaxSize)
				if err == nil {
					_, err = c.Scan(b.Context(), nil)
				}
				if err != nil || tally.DataBlocks != blocks {
					b.Fatalf("counted %d of %d blocks: %v", tally.DataBlocks, blocks, err)
				}
				c.Close()
			}
			b.ReportMetric((cpuTime()-began).Seconds()/float64(b.N), "cpu-s/op")
		})
	}
}
