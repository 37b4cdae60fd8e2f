package server_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// snapshotBytes is how much of the volume these benchmarks use, in bytes.
const snapshotBytes = 256 << 20

// fill writes noise to the range that the benchmarks use: holes would cost nothing to keep.
func fill(b *testing.B, conn *volume.Conn) {
	r := rand.New(rand.NewPCG(3, 3))
	done := make(chan error, 1)
	for off := int64(0); off < snapshotBytes; off += 1 << 20 {
		p := conn.Alloc(1 << 20)
		copy(p, servertest.Noise(r, 1<<20))
		conn.Submit(b.Context(), &volume.Write{Kind: volume.OpWrite, Off: off, Len: 1 << 20, Data: p, Done: func(err error) { done <- err }})
		if err := <-done; err != nil {
			b.Fatal(err)
		}
	}
	settle(b, conn.Volume())
}

// settle waits until all that is committed is in the image.
func settle(b *testing.B, v *volume.Volume) {
	if err := v.Applier.Reach(b.Context(), v.State().Committed); err != nil {
		b.Fatal(err)
	}
}

func takeSnapshot(b *testing.B, v *volume.Volume, name string, keep time.Duration) {
	if _, err := v.Command(b.Context(), func(id uint64) replica.Event {
		return replica.CommitMark{ID: id, Command: writers.Snapshot{Name: name, Keep: keep}.Mark()}
	}); err != nil {
		b.Fatal(err)
	}
	settle(b, v)
}

// BenchmarkWriteAfterSnapshot is BenchmarkWrite where each block is overwritten for the first time since a
// snapshot, as far as N is at most 65,536; with history the records stay, too. The time ends when all is in the
// image of the master.
func BenchmarkWriteAfterSnapshot(b *testing.B) {
	for _, servers := range []int{1, 2} {
		for _, what := range []string{"none", "bookmark", "history"} {
			b.Run(fmt.Sprintf("servers=%d/%s", servers, what), func(b *testing.B) {
				conn := benchCluster(b, servers)
				fill(b, conn)
				switch what {
				case "bookmark":
					takeSnapshot(b, conn.Volume(), "noon", 0)
				case "history":
					takeSnapshot(b, conn.Volume(), snapshot.AutomaticName(time.Now()), time.Hour)
				}
				order := rand.New(rand.NewPCG(4, 4)).Perm(snapshotBytes / 4096)
				b.SetBytes(4096)
				b.ResetTimer()
				writeBlocks(b, conn, 32, 4096, b.N, func(i int) int64 { return int64(order[i%len(order)]) * 4096 })
				settle(b, conn.Volume())
			})
		}
	}
}

// BenchmarkReadSnapshot reads the volume as it is, at a snapshot and at a moment after it, in turn: N rounds.
func BenchmarkReadSnapshot(b *testing.B) {
	for _, replaced := range []struct {
		name    string
		percent int
		block   int
		random  bool
	}{
		{"2%", 2, 4 << 10, true}, {"10%", 10, 4 << 10, true}, {"30%", 30, 4 << 10, true}, {"all", 100, 4 << 10, true},
		{"all-in-order", 100, 4 << 10, false}, {"all-by-1MiB", 100, 1 << 20, false},
	} {
		b.Run("replaced="+replaced.name, func(b *testing.B) {
			conn := benchCluster(b, 1)
			fill(b, conn)
			takeSnapshot(b, conn.Volume(), snapshot.AutomaticName(time.Now()), time.Hour)
			order := make([]int, snapshotBytes/replaced.block)
			for i := range order {
				order[i] = i
			}
			if replaced.random {
				order = rand.New(rand.NewPCG(4, 4)).Perm(len(order))
			}
			writeBlocks(b, conn, 32, replaced.block, len(order)*replaced.percent/100, func(i int) int64 { return int64(order[i]) * int64(replaced.block) })
			settle(b, conn.Volume())
			b.Run("backup", func(b *testing.B) { benchReadSnapshot(b, conn, true) })
			b.Run("4KiB-at-random", func(b *testing.B) { benchReadSnapshot(b, conn, false) })
		})
	}
}

// benchReadSnapshot compares what reads cost: a backup opens the volume and reads all of it in order, 256 KiB at a time,
// four at once. Others stay, and read 4 KiB at random, eight at once.
func benchReadSnapshot(b *testing.B, conn *volume.Conn, backup bool) {
	type reader interface {
		ReadAt(ctx context.Context, p []byte, off int64) error
	}
	size, depth, reads := int64(4<<10), 8, int64(4096)
	if backup {
		size, depth, reads = 256<<10, 4, snapshotBytes/(256<<10)
	}
	names := []string{"now", "bookmark", "moment"}
	at := []string{"", conn.Volume().PointInTime().Snapshots()[0].Name, fmt.Sprint(conn.Volume().State().Committed - 1)}
	open := func(i int) (reader, func()) {
		if i == 0 {
			return conn, func() {}
		}
		l, err := conn.Volume().PointInTime().LookBack(b.Context(), at[i])
		if err != nil {
			b.Fatal(err)
		}
		return l, l.Close
	}
	if !backup { // they stay
		opened := open
		var kept [3]reader
		for i := range kept {
			r, end := opened(i)
			defer end()
			kept[i] = r
		}
		open = func(i int) (reader, func()) { return kept[i], func() {} }
	}
	wall, cpu := make([]time.Duration, len(names)), make([]time.Duration, len(names))
	for round := range b.N {
		for i := range names {
			began, used := time.Now(), cpuTime(b)
			r, end := open(i)
			var all sync.WaitGroup
			var next atomic.Int64
			for d := range depth {
				all.Go(func() {
					p := make([]byte, size)
					rnd := rand.New(rand.NewPCG(uint64(round), uint64(d)))
					for n := next.Add(1) - 1; n < reads; n = next.Add(1) - 1 {
						if !backup {
							n = rnd.Int64N(snapshotBytes / size)
						}
						if err := r.ReadAt(b.Context(), p, n*size); err != nil {
							b.Error(err)
						}
					}
				})
			}
			all.Wait()
			end()
			wall[i] += time.Since(began)
			cpu[i] += cpuTime(b) - used
		}
	}
	n := float64(b.N) * float64(reads)
	for i, name := range names {
		b.ReportMetric(float64(cpu[i].Microseconds())/n, name+"-cpu-µs")
		b.ReportMetric(float64(wall[i].Microseconds())/n, name+"-µs")
	}
	b.ReportMetric(0, "ns/op")
}

// cpuTime returns the CPU time of this process, including the kernel's work for it.
func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
