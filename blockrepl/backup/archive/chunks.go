package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Comes from: the listing of the chunks directory, which also holds packs and the indexes of layers. Does: says whether
// the store has all objects of a base, and marks damaged ones. Goes to: plans, audits and new bases.

// StoredChunks is the set of chunks in a store.
type StoredChunks struct {
	sums []Sum // ascending
	bad  []Sum // present but damaged; ascending
	cold []Sum // present, but only readable if somebody has thawed them; ascending

	layers map[Sum]error // the results of missingOf by layer.Objects, because bases share most of their layers
}

// chunkMin is the size of the smallest valid object. Anything shorter was truncated.
const chunkMin = frameHeader + 32

// StoredChunks lists the chunks on which a base may rely. Cold chunks count as missing, like those that Verify marked as
// damaged, so that the next base uploads them again.
func (a *Archive) StoredChunks(ctx context.Context) (*StoredChunks, error) {
	marked, err := a.damageMarks(ctx)
	if err != nil {
		return nil, err
	}
	s := new(StoredChunks)
	err = a.Store.List(ctx, a.Dir(objstore.ChunksDir), "", func(o objstore.Object) error {
		sum, ok := ParseSum(o.Name)
		if ok && !marked.appliesTo(sum, o) {
			delete(marked, sum)
		}
		switch _, isMarked := marked[sum]; {
		case !ok, isMarked:
		case o.Bytes < chunkMin:
			s.bad = append(s.bad, sum)
		case o.Cold:
			s.cold = append(s.cold, sum)
		default:
			s.sums = append(s.sums, sum)
		}
		return nil
	})
	s.bad = slices.AppendSeq(s.bad, maps.Keys(marked))
	slices.SortFunc(s.sums, compareSums)
	slices.SortFunc(s.bad, compareSums)
	slices.SortFunc(s.cold, compareSums)
	return s, err
}

// RestorableChunks is like stored, but includes the cold chunks, because the operator may have thawed them for a restore. It
// returns nil for an Archive from Near, whose plans do not check the chunks.
func (a *Archive) RestorableChunks(ctx context.Context) (*StoredChunks, error) {
	if a.near != nil {
		return nil, nil
	}
	s, err := a.StoredChunks(ctx)
	if err != nil || len(s.cold) == 0 {
		return s, err
	}
	sums := slices.Concat(s.sums, s.cold)
	slices.SortFunc(sums, compareSums)
	return &StoredChunks{sums: sums, bad: s.bad}, nil
}

func (s *StoredChunks) has(sum Sum) bool { return s != nil && contains(s.sums, sum) }

// isBad reports whether the store has a damaged or cold object for this chunk, which an upload must overwrite.
func (s *StoredChunks) isBad(sum Sum) bool {
	return s != nil && (contains(s.bad, sum) || contains(s.cold, sum))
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
	if i, found := slices.BinarySearchFunc(s.sums, sum, compareSums); found {
		s.sums = slices.Delete(s.sums, i, i+1)
	}
	if i, found := slices.BinarySearchFunc(s.bad, sum, compareSums); !found {
		s.bad = slices.Insert(s.bad, i, sum)
	}
}

// Missing returns an error for the first object of base b that is not in s. It may also return the store's error from
// reading a layer's list of objects; IsDamage is false for that. A nil s checks nothing.
func (s *StoredChunks) Missing(ctx context.Context, a *Archive, b *Base) error {
	if s == nil {
		return nil
	}
	for _, c := range b.Chunks {
		if err := s.lacks(c.Sum); err != nil {
			return fmt.Errorf("base of number %d: %w", b.At.Seq, err)
		}
	}
	for _, l := range b.Layers {
		if err := s.missingOf(ctx, a, l); err != nil {
			return fmt.Errorf("base of number %d: %w", b.At.Seq, err)
		}
	}
	return nil
}

// missingOf returns an error for the first object of layer l that is not in s. It caches the result.
func (s *StoredChunks) missingOf(ctx context.Context, a *Archive, l Layer) error {
	err, known := s.layers[l.Objects]
	if known {
		return err
	}
	var sums []Sum
	if err = s.lacks(l.Objects); err == nil {
		sums, err = a.objectsOf(ctx, l)
	}
	for i := 0; i < len(sums) && err == nil; i++ {
		err = s.lacks(sums[i])
	}
	if s.layers == nil {
		s.layers = map[Sum]error{}
	}
	s.layers[l.Objects] = err
	return err
}

func (s *StoredChunks) lacks(sum Sum) error {
	switch {
	case s.has(sum):
		return nil
	case contains(s.cold, sum):
		return ColdAsLost(fmt.Errorf("chunk %s: %w", sum, objstore.ErrCold))
	}
	return fmt.Errorf("%w: chunk %s", objstore.ErrMissing, sum)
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
	present, err := a.StoredChunks(ctx)
	if err != nil {
		return err
	}
	var unlisted []Sum
	for _, c := range b.Chunks {
		if !present.has(c.Sum) {
			unlisted = append(unlisted, c.Sum)
		}
	}
	err = objstore.Prefetch(ctx, b.Layers, a.objectsOf, func(_ Layer, sums []Sum) error {
		unlisted = append(unlisted, slices.DeleteFunc(sums, present.has)...)
		return nil
	})
	if err == nil {
		err = objstore.Prefetch(ctx, unlisted, func(ctx context.Context, sum Sum) ([]byte, error) {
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

// damageMarks holds the times at which chunks were marked as damaged.
type damageMarks map[Sum]time.Time

func (a *Archive) damageMarks(ctx context.Context) (damageMarks, error) {
	marks := damageMarks{}
	err := a.Store.List(ctx, a.Dir(objstore.DamagedDir), "", func(o objstore.Object) error {
		if sum, ok := ParseSum(o.Name); ok {
			marks[sum] = o.Time
		}
		return nil
	})
	return marks, err
}

// appliesTo reports whether a listed chunk is marked as damaged. A chunk that is newer than its marker was repaired by
// a server that may not delete the marker.
func (m damageMarks) appliesTo(sum Sum, chunk objstore.Object) bool {
	at, marked := m[sum]
	return marked && !chunk.Time.After(at)
}

// foundCorrupt marks a chunk as damaged in the store, after reading it has failed with err, an ErrCorrupt. It returns
// err wrapped in a CorruptChunk.
func (a *Archive) foundCorrupt(ctx context.Context, sum Sum, err error) error {
	return CorruptChunk{err, sum, a.NoteDamage(ctx, sum) == nil}
}
