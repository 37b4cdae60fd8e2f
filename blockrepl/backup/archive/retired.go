package archive

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: everything that deletes chunks. Does: lists their names in the store first, and drops the list only if no
// deletion can still be on its way. Goes to: each new base, which uses no name on any list.
//
// A request cannot be recalled, and may arrive at any later time. So a list that stays does so for ever.

// RetiredMax bounds the names in one list.
const RetiredMax = 1000

// Retire calls deleteAll, which deletes the named objects through l. It first retires the names of the chunks among them,
// and frees these again if the store has confirmed or refused each deletion at its first attempt.
func (l *Lock) Retire(ctx context.Context, names []string, deleteAll func() error) error {
	var list []byte
	for _, name := range names {
		if sum, ok := ParseSum(strings.TrimPrefix(name, l.a.Dir(objstore.ChunksDir)+"/")); ok {
			list = append(list, sum[:]...)
		}
	}
	if list == nil {
		return deleteAll()
	}
	if err := l.mayDelete(ctx); err != nil {
		return err
	}
	id := Hex16(rand.Uint64())
	name := objstore.Join(l.a.Dir(objstore.RetiredDir), id)
	if err := l.a.Store.Put(ctx, name, l.a.Key.seal(kindRetired, name, record.CodecNone, list, len(list)), false); err != nil {
		return err
	}
	l.unconfirmed.Store(false)
	err := deleteAll()
	if l.unconfirmed.Load() {
		return err
	}
	return cmp.Or(err, objstore.DeleteLeftovers(ctx, l.a.Store, l.a.Dir(objstore.RetiredDir), id))
}

// reusableChunks is like StoredChunks, for the holder of the lock who makes a base. Chunks with retired names count as
// missing. It skips a list that it cannot read, which would otherwise prevent all bases.
func (a *Archive) reusableChunks(ctx context.Context) (*StoredChunks, error) {
	lists, err := objstore.ListObjects(ctx, a.Store, a.Dir(objstore.RetiredDir)) // first, because a list goes after its chunks
	if err != nil {
		return nil, err
	}
	var retired []Sum
	err = objstore.Prefetch(ctx, lists, func(ctx context.Context, o objstore.Object) ([]Sum, error) {
		b, err := a.read(ctx, kindRetired, objstore.Join(a.Dir(objstore.RetiredDir), o.Name), RetiredMax*len(Sum{}))
		if err != nil && !IsUnreadable(err) {
			return nil, err
		}
		return decodeSums(b)
	}, func(_ objstore.Object, sums []Sum) error {
		retired = append(retired, sums...)
		return nil
	})
	if err != nil {
		return nil, err
	}
	s, err := a.StoredChunks(ctx)
	if err == nil {
		s.retired = slices.SortedFunc(slices.Values(retired), compareSums)
	}
	return s, err
}

func (s *StoredChunks) isRetired(sum Sum) bool { return s != nil && contains(s.retired, sum) }
