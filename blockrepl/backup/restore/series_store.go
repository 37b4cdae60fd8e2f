package restore

import (
	"bytes"
	"context"
	"path"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Comes from: a restore with snapshots, which makes a plan for each snapshot. Does: repeats the store's answers, so that
// a thousand plans do not list the volume's objects a thousand times. Goes to: the store.

const (
	// recentObjectsMax and recentBytesMax bound the objects that a SeriesStore keeps. The oldest go first.
	recentObjectsMax = 256
	recentBytesMax   = 32 << 20
)

// SeriesStore is a Store for planning and restoring a Series. It keeps the latest intact log segments, because
// neighbouring stages share them. Until EndPlanning it also lists each directory only once.
type SeriesStore struct {
	objstore.Store
	key archive.Key

	mu     sync.Mutex                   // guards the fields below
	lists  map[string][]objstore.Object // by directory; nil after EndPlanning
	recent []recentObject               // oldest first
	bytes  int                          // in recent
}

type recentObject struct {
	name   string
	stored []byte
}

// NewSeriesStore returns a SeriesStore that reads from s.
func NewSeriesStore(s objstore.Store, k archive.Key) *SeriesStore {
	return &SeriesStore{Store: s, key: k, lists: map[string][]objstore.Object{}}
}

// EndPlanning makes later listings ask the store.
func (s *SeriesStore) EndPlanning() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lists = nil
}

// List implements Store.
func (s *SeriesStore) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	s.mu.Lock()
	list, known := s.lists[dir]
	plans := s.lists != nil
	s.mu.Unlock()
	if !plans {
		return s.Store.List(ctx, dir, after, visit)
	}
	if !known {
		if err := s.Store.List(ctx, dir, "", func(o objstore.Object) error {
			list = append(list, o)
			return nil
		}); err != nil {
			return err
		}
		s.keepList(dir, list)
	}
	for _, o := range list {
		if o.Name <= after {
			continue
		}
		if err := visit(o); err != nil {
			return err
		}
	}
	return nil
}

func (s *SeriesStore) keepList(dir string, list []objstore.Object) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lists != nil {
		s.lists[dir] = list
	}
}

// Get implements Store.
func (s *SeriesStore) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if stored := s.find(name); stored != nil {
		return bytes.Clone(stored), nil
	}
	stored, err := s.Store.Get(ctx, name, bytesMax)
	if err != nil || path.Base(path.Dir(name)) != objstore.SegmentsDir {
		return stored, err
	}
	// A segment that was damaged in transit is not kept, because its reader asks again.
	if s.key.OpensSegment(name, stored) {
		s.keep(recentObject{name, bytes.Clone(stored)})
	}
	return stored, nil
}

func (s *SeriesStore) find(name string) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.IndexFunc(s.recent, func(o recentObject) bool { return o.name == name }); i >= 0 {
		return s.recent[i].stored
	}
	return nil
}

func (s *SeriesStore) keep(o recentObject) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.recent = append(s.recent, o)
	s.bytes += len(o.stored)
	for s.bytes > recentBytesMax || len(s.recent) > recentObjectsMax {
		s.bytes -= len(s.recent[0].stored)
		s.recent = slices.Delete(s.recent, 0, 1)
	}
}
