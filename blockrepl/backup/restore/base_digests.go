package restore

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a comparison, which has computed the digests of a base. Does: stores them, as a u64 key and a u64 digest
// for each range, and checks the bytes of a restore against them (rule E4). Goes to: restore.go.

// digestsName returns the name of a base's digests in objstore.SumsDir, or "" if the base is empty. The name follows from the
// base's content, because a base may be replaced under its own name.
func digestsName(a *archive.Archive, b *archive.Base) string {
	content := b.Contents()
	if len(content) == 0 {
		return ""
	}
	last := archive.Sum(content[len(content)-len(archive.Sum{}):]) // pruning deletes the digests after this object
	return last.String() + "-base-" + a.Key.Sum(content).String()
}

func putDigests(ctx context.Context, a *archive.Archive, b *archive.Base, digests sums.Digests) error {
	name := digestsName(a, b)
	if name == "" {
		return nil
	}
	var content []byte
	for _, i := range slices.Sorted(maps.Keys(digests)) {
		content = binary.LittleEndian.AppendUint64(content, uint64(i))
		content = binary.LittleEndian.AppendUint64(content, digests[i])
	}
	return a.PutSums(ctx, name, content)
}

// digestCheck compares the ascending pieces of a base with the base's stored digests.
type digestCheck struct {
	name string
	want sums.Digests // of the ranges that are still to be checked; nil if the base has no digests
	got  *sums.Tally
	end  int64 // of the last piece
	from int64 // the first range of which no piece was skipped
	// pending counts the bytes of the last pieces, whose ranges are not checked yet. A restore must not report these
	// bytes as done, or a second attempt would skip a range that has failed.
	pending int64
}

func newDigestCheck(ctx context.Context, a *archive.Archive, b *archive.Base) (*digestCheck, error) {
	name := digestsName(a, b)
	c := &digestCheck{name: objstore.Join(a.Dir(objstore.SumsDir), name), got: sums.NewTally()}
	if name == "" {
		return c, nil
	}
	content, err := a.ReadSums(ctx, name)
	if objstore.IsRefusal(err) { // keys that may read only the backup itself still restore it
		return c, nil
	}
	if content == nil || len(content)%16 != 0 {
		return c, err
	}
	c.want = sums.Digests{}
	for entry := range slices.Chunk(content, 16) {
		c.want[int64(binary.LittleEndian.Uint64(entry))] = binary.LittleEndian.Uint64(entry[8:])
	}
	return c, nil
}

// skip notes a piece that an earlier attempt has restored and checked.
func (c *digestCheck) skip(x record.Extent) { c.from = (x.Hi + sums.RangeBytes - 1) / sums.RangeBytes }

// add counts the next piece, and checks the ranges that it completes.
func (c *digestCheck) add(x record.Extent, content []byte) error {
	if c.want == nil {
		return nil
	}
	c.got.Count(x.Lo/archive.BlockBytes, sums.Append(nil, x.Lo/archive.BlockBytes, content))
	open := x.Hi / sums.RangeBytes
	switch {
	case x.Hi == open*sums.RangeBytes:
		c.pending = 0
	case c.end <= open*sums.RangeBytes:
		c.pending = x.Len()
	default:
		c.pending += x.Len()
	}
	c.end = x.Hi
	for i, digest := range c.got.Digests {
		if i >= open {
			continue
		}
		if i >= c.from && digest != c.want[i] {
			return c.mismatch(i)
		}
		delete(c.got.Digests, i)
		delete(c.want, i)
	}
	return nil
}

// finish checks the last range, and those for which no piece has come.
func (c *digestCheck) finish() error {
	for _, i := range c.want.Differing(c.got.Digests) {
		if i >= c.from {
			return c.mismatch(i)
		}
	}
	return nil
}

func (c *digestCheck) mismatch(i int64) error {
	return fmt.Errorf("%w: the bytes %v of the base (full backup) do not match their stored digest; restore an earlier moment, or delete the object %s to restore these bytes unchecked",
		objstore.ErrCorrupt, archive.RangeExtent(i, record.MaxSize), c.name)
}
