package uploader

import (
	"context"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

type listCounter struct {
	objstore.Store
	listings int
}

func (s *listCounter) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	s.listings++
	return s.Store.List(ctx, dir, after, visit)
}

func TestOwnUploadsAreCountedWithoutListing(t *testing.T) {
	const size = 100
	store := &listCounter{Store: storetest.NewMemoryStore()}
	a := &archive.Archive{Store: store, Volume: record.VolumeID{1}}
	m, _ := new(directory.Metadata).Merge(
		directory.ProjectList{Projects: []directory.Project{{ID: "00000000000000a1", Name: "shop", Patterns: []string{"shop-*"}}}}.Entry(),
		directory.Volume{ID: a.Volume, Naming: directory.Naming{Name: "shop-db", State: directory.Living}}.Entry())
	c := &counter{Service: NewService(&Options{Store: store})}
	c.metadata = func() *directory.Metadata { return m }
	c.cluster = Cluster{Wall: time.Now, Publish: func(entries ...directory.Entry) error {
		m, _ = m.Merge(entries...)
		return nil
	}}
	var end record.Seq
	for _, phase := range []struct {
		name                string
		steps, foreign, own int // foreign and own are the uploads before each step
		listings            int
	}{
		{"the first count", 1, 0, 1, len(countedDirs)},
		{"an hour of uploads", 60, 0, 6, 0},
		{"another server has uploaded", 1, 1, 1, 1},
		{"the next hour", 60, 0, 6, 0},
		{"more uploads than are remembered", 1, 0, sentSegmentsMax + 1, 1},
		{"idle", 3, 0, 0, 0},
	} {
		store.listings = 0
		for range phase.steps {
			for i := range phase.foreign + phase.own {
				segment := archive.LogSegment{From: record.Pos{Seq: end}, To: record.Pos{Seq: end + 1}}
				end++
				if err := store.Put(t.Context(), a.SegmentName(segment), make([]byte, size), true); err != nil {
					t.Fatal(err)
				}
				if i >= phase.foreign {
					c.toCount.add(a.Volume, newSegments, sentSegment{segment, size})
				}
			}
			if err := c.step(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if got, want := m.ArchiveUseOf(a.Volume).Bytes, size*int64(end); got != want || store.listings != phase.listings {
			t.Errorf("%s: counted %d bytes with %d listings, want %d with %d", phase.name, got, store.listings, want, phase.listings)
		}
	}
}
