package archive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Comes from: the listing of the chunks directory, which also holds packs and the indexes of layers. Does: says whether
// the store has all objects of a base, and marks damaged ones. Goes to: plans, audits and new bases.

// StoredChunks is a listing of the chunks in a store.
type StoredChunks struct {
	list    []StoredChunk // ascending
	layers  map[Sum]error // the results of missingOf by Layer.Objects, because bases share most of their layers
	retired []Sum         // ascending; only reusableChunks sets it
}

// StoredChunk is what a listing says about a chunk.
type StoredChunk struct {
	Sum   Sum
	Time  int64 // when the store received the chunk, in Unix nanoseconds
	Bytes int64

	listed  bool // otherwise the store has at most a marker of its damage
	damaged bool
	cold    bool // the chunk is only readable if somebody has thawed it
}

// IsListed reports whether the store has an object for the chunk, even an unusable one.
func (c StoredChunk) IsListed() bool { return c.listed }

// chunkMin is the size of the smallest valid object. Anything shorter was truncated.
const chunkMin = frameHeader + 32

// StoredChunks lists the chunks. Cold chunks count as missing, like those that are marked as damaged, so that the next
// base uploads them again.
func (a *Archive) StoredChunks(ctx context.Context) (*StoredChunks, error) {
	marks, err := a.damageMarks(ctx)
	if err != nil {
		return nil, err
	}
	s := new(StoredChunks)
	err = a.Store.List(ctx, a.Dir(objstore.ChunksDir), "", func(o objstore.Object) error {
		if sum, ok := ParseSum(o.Name); ok {
			// A chunk that is newer than its marker was repaired by a server that may not delete the marker.
			at, marked := marks[sum]
			damaged := o.Bytes < chunkMin || marked && !o.Time.After(at)
			s.list = append(s.list, StoredChunk{Sum: sum, Time: o.Time.UnixNano(), Bytes: o.Bytes, listed: true, damaged: damaged, cold: o.Cold})
		}
		return nil
	})
	slices.SortFunc(s.list, func(a, b StoredChunk) int { return compareSums(a.Sum, b.Sum) })
	for sum := range marks {
		if !s.Find(sum).listed {
			s.spoil(sum)
		}
	}
	return s, err
}

// RestorableChunks is like StoredChunks, but cold chunks count, because the operator may have thawed them for a restore.
// It returns nil for an Archive from Near, whose plans do not check the chunks.
func (a *Archive) RestorableChunks(ctx context.Context) (*StoredChunks, error) {
	if a.near != nil {
		return nil, nil
	}
	s, err := a.StoredChunks(ctx)
	if err != nil {
		return nil, err
	}
	for i := range s.list {
		s.list[i].cold = false
	}
	return s, nil
}

// All returns the chunks in ascending order. The caller must not change them.
func (s *StoredChunks) All() []StoredChunk { return s.list }

func (s *StoredChunks) search(sum Sum) (int, bool) {
	return slices.BinarySearchFunc(s.list, sum, func(c StoredChunk, sum Sum) int { return compareSums(c.Sum, sum) })
}

// Find returns what s has about a chunk, or zero. s may be nil.
func (s *StoredChunks) Find(sum Sum) StoredChunk {
	if s != nil {
		if i, found := s.search(sum); found {
			return s.list[i]
		}
	}
	return StoredChunk{}
}

func (s *StoredChunks) has(sum Sum) bool {
	return s.Find(sum).listed && !s.isBad(sum) && !s.isRetired(sum)
}

// isBad reports whether the store has a damaged or cold object for this chunk, which an upload must overwrite.
func (s *StoredChunks) isBad(sum Sum) bool {
	c := s.Find(sum)
	return c.damaged || c.cold
}

func contains(ascending []Sum, sum Sum) bool {
	_, ok := slices.BinarySearchFunc(ascending, sum, compareSums)
	return ok
}

func compareSums(a, b Sum) int { return bytes.Compare(a[:], b[:]) }

// spoil marks a chunk as damaged in s, so that a new base (full backup) uploads the chunk again instead of relying on
// it.
func (s *StoredChunks) spoil(sum Sum) {
	if s == nil {
		return
	}
	i, found := s.search(sum)
	if !found {
		s.list = slices.Insert(s.list, i, StoredChunk{Sum: sum})
	}
	s.list[i].damaged = true
}

// Missing returns an error for the first object of base b that is not in s. It may also return the store's error from
// reading a layer's list of objects; IsDamage is false for that. A nil s checks nothing.
func (s *StoredChunks) Missing(ctx context.Context, a *Archive, b *Base) error {
	if s == nil {
		return nil
	}
	for _, l := range b.allLayers() {
		err := s.missingOf(ctx, a, l)
		if err != nil && !b.OfSnapshot() {
			return fmt.Errorf("base of number %d: %w", b.At.Seq, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// missingOf returns an error for the first object of layer l that is not in s. It caches the result.
func (s *StoredChunks) missingOf(ctx context.Context, a *Archive, l Layer) error {
	if l.chunks != nil {
		return s.lacks(sumsOf(l.chunks)...)
	}
	err, known := s.layers[l.Objects]
	if known {
		return err
	}
	var sums []Sum
	if err = s.lacks(l.Objects); err == nil {
		sums, err = a.objectsOf(ctx, l)
	}
	err = cmp.Or(err, s.lacks(sums...))
	if s.layers == nil {
		s.layers = map[Sum]error{}
	}
	s.layers[l.Objects] = err
	return err
}

// lacks returns an ErrMissing for the first of the chunks that is not usable.
func (s *StoredChunks) lacks(sums ...Sum) error {
	for _, sum := range sums {
		switch c := s.Find(sum); {
		case !c.listed || s.isRetired(sum):
			return fmt.Errorf("%w: chunk %s", objstore.ErrMissing, sum)
		case c.damaged:
			return objstore.Absent(fmt.Sprintf("chunk %s: %v", sum, objstore.ErrCorrupt))
		case c.cold:
			return ColdAsLost(fmt.Errorf("chunk %s: %w", sum, objstore.ErrCold))
		}
	}
	return nil
}

// StoredAfter returns those of the chunks that the store has received after a time.
func (s *StoredChunks) StoredAfter(sums []Sum, at time.Time) []Sum {
	return slices.DeleteFunc(slices.Clone(sums), func(sum Sum) bool { return s.Find(sum).Time <= at.UnixNano() })
}

// ColdAsLost turns ErrCold into ErrMissing. Servers that make backups use it because they cannot wait for somebody to
// thaw an object, and upload its content again instead.
func ColdAsLost(err error) error {
	if errors.Is(err, objstore.ErrCold) {
		return objstore.Absent(err.Error())
	}
	return err
}

// complete checks that the store has all objects of a new base, because another server may have pruned while the lock
// was not renewed. A listing may lag, so it asks for each object that is not listed.
func (a *Archive) complete(ctx context.Context, b *Base) error {
	present, err := a.reusableChunks(ctx)
	if err != nil {
		return err
	}
	var unlisted []Sum
	err = objstore.Prefetch(ctx, b.Layers, a.objectsOf, func(_ Layer, sums []Sum) error {
		unlisted = append(unlisted, slices.DeleteFunc(sums, present.has)...)
		return nil
	})
	if err == nil {
		err = objstore.Prefetch(ctx, unlisted, func(ctx context.Context, sum Sum) ([]byte, error) {
			if present.isRetired(sum) {
				return nil, present.lacks(sum)
			}
			return a.Store.GetRange(ctx, a.ChunkName(sum), 0, chunkMin)
		}, func(Sum, []byte) error { return nil })
	}
	if err != nil {
		return fmt.Errorf("check the objects of the new base (full backup): %w", err)
	}
	return nil
}

// NoteDamage marks a chunk as damaged. It replaces an earlier marker, which may be older than the chunk.
func (a *Archive) NoteDamage(ctx context.Context, sum Sum) error {
	return a.PutNote(ctx, objstore.DamagedDir, sum.String(), false)
}

// damageMarks returns the times at which chunks were marked as damaged.
func (a *Archive) damageMarks(ctx context.Context) (map[Sum]time.Time, error) {
	marks := map[Sum]time.Time{}
	err := a.Store.List(ctx, a.Dir(objstore.DamagedDir), "", func(o objstore.Object) error {
		if sum, ok := ParseSum(o.Name); ok {
			marks[sum] = o.Time
		}
		return nil
	})
	return marks, err
}

// foundCorrupt marks a chunk as damaged in the store, after reading it has failed with err, an ErrCorrupt. It returns
// err wrapped in a CorruptChunk.
func (a *Archive) foundCorrupt(ctx context.Context, sum Sum, err error) error {
	return CorruptChunk{err, sum, a.NoteDamage(ctx, sum) == nil}
}
