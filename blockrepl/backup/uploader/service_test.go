package uploader

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A reload that sets up an archive starts all volumes at once.
func TestManyVolumesAreAnnouncedAtOnce(t *testing.T) {
	const volumes = 200
	synctest.Test(t, func(t *testing.T) {
		b := &archivetest.Bucket{Rand: rand.New(rand.NewPCG(1, 1)), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
		b.SetFaults(archivetest.Faults{Slow: time.Second, ListLag: time.Hour}, 0)
		s, began := NewService(nil), time.Now()
		var all sync.WaitGroup
		for i := range volumes {
			all.Go(func() {
				a := &archive.Archive{Store: b.At(0), Volume: record.VolumeID{1, byte(i)}}
				err := s.announce(t.Context(), a.Store, a.Volume, began)
				if err == nil {
					_, err = a.Describe(t.Context(), func(*archive.Description) *archive.Description { return &archive.Description{Name: "v", Size: 512} })
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if took := time.Since(began); took > describeEvery {
			t.Errorf("it took %v", took)
		}
		if c, err := inventory.ReadCatalog(t.Context(), b.At(0), nil); err != nil || len(c.Entries) != volumes || !c.Entries[0].Unlisted {
			t.Errorf("got %+v, %v; want %d unlisted volumes", c, err, volumes)
		}
	})
}
