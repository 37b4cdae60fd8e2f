package archive_test

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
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
			s := &storetest.MeteredStore{MemoryStore: storetest.NewMemoryStore()}
			a := &archive.Archive{Store: s, Key: make(archive.Key, archive.KeyBytes), Volume: modeltest.VolumeID}
			layers, volume := archive.MadeUpLayers(b, a, gib)
			began := cpuTime()
			for b.Loop() {
				c, err := restore.PlanBaseOnly(a, &archive.Base{Size: gib << 30, Layers: layers}, archive.TimedPos{}).Compare(b.Context(), &restore.Measurement{Digests: volume.Digests}, true)
				if err != nil || len(c.Differing) > 0 {
					b.Fatal(err)
				}
			}
			b.ReportMetric((cpuTime()-began).Seconds()/float64(b.N), "cpu-s/op")
			b.ReportMetric(float64(s.Downloaded.Load())/float64(b.N<<20), "MiB/op")
			b.ReportMetric(float64(s.Requests.Load())/float64(b.N), "requests/op")
		})
	}
}
