package archive

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

func cpuTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkCompare compares a full volume with an encrypted base of one layer. The checksums are made up, and the packs
// do not exist.
func BenchmarkCompare(b *testing.B) {
	for _, gib := range []int64{100, 1024} {
		b.Run(fmt.Sprint(gib, "GiB"), func(b *testing.B) {
			s := &tollStore{meteredStore: meteredStore{memoryStore: newMemoryStore()}}
			a := &Archive{Store: s, Key: make(Key, KeyBytes), Volume: volumeID}
			layers, volume := madeUpLayers(b, a, gib)
			began := cpuTime()
			for b.Loop() {
				c, err := a.planBaseOnly(&Base{Size: gib << 30, Layers: layers}, TimedPos{}).Compare(b.Context(), &Measurement{Digests: volume.Digests}, true)
				if err != nil || len(c.Differing) > 0 {
					b.Fatal(err)
				}
			}
			b.ReportMetric((cpuTime()-began).Seconds()/float64(b.N), "cpu-s/op")
			b.ReportMetric(float64(s.fetched)/float64(b.N<<20), "MiB/op")
			b.ReportMetric(float64(s.requests)/float64(b.N), "gets/op")
		})
	}
}

// madeUpLayers stores the index and the checksums of a full volume, but no packs.
func madeUpLayers(b *testing.B, a *Archive, gib int64) ([]layer, *sums.Tally) {
	w := layerWriter{up: &uploads{newRequests(), a, nil}}
	r := rand.New(rand.NewPCG(1, 1))
	volume := sums.NewTally()
	list := make([]sums.Sum, ChunkBytes/blockBytes)
	for i := range gib << 30 / ChunkBytes {
		w.sums = binary.AppendUvarint(binary.AppendUvarint(append(w.sums, 0), uint64(i*ChunkBytes)), 2*ChunkBytes)
		for j := range list {
			list[j] = sums.Sum(r.Uint32())
			w.sums = binary.LittleEndian.AppendUint32(w.sums, uint32(list[j]))
		}
		w.summed++
		volume.Count(i*ChunkBytes/blockBytes, list)
		if err := w.add(b.Context(), chunkPack(chunk{i, Sum{1}}, record.MaxSize)); err != nil {
			b.Fatal(err)
		}
	}
	layers, err := w.finish(b.Context(), nil, layer{})
	if err != nil {
		b.Fatal(err)
	}
	return layers, volume
}
