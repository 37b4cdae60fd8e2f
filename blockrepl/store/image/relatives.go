package image

import (
	"github.com/blockrepl/blockrepl/blockrepl/base/blockrun"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the first pass of a Mirror, with the bytes that it is about to write. Does: looks for the same bytes at the same
// offsets in related images on the target's disk, such as a template and its clones. Goes to: a reflink of those blocks, so
// that images which shared them on the old disk share them on the new one.
//
// It compares the bytes themselves while the relative cannot change, so it needs no knowledge of their history.

// ShareWith names related images on the target's file system, such as clones, the most similar first. The Mirror
// reflinks equal blocks from them instead of writing these blocks. Call it before Next.
func (m *Mirror) ShareWith(relatives []*Image) {
	m.relatives = relatives
	m.theirs = make([]byte, readStep)
}

// share reflinks into the target those blocks of changes that a related image has too; see ShareWith. It returns the
// changes that are left to apply.
func (m *Mirror) share(changes []Change) (left []Change, sharedBytes int64) {
	for i := 0; i < len(m.relatives) && m.fresh; i++ {
		left = nil
		for _, c := range changes {
			at := c.Off
			for _, x := range m.reflinkEqual(m.relatives[i], &c) {
				left = appendPart(left, &c, at, x.Lo)
				sharedBytes += x.Len()
				at = x.Hi
			}
			left = appendPart(left, &c, at, c.Off+c.Len)
		}
		changes = left
	}
	return changes, sharedBytes
}

// appendPart appends the part [lo, hi) of a write, unless it is empty.
func appendPart(list []Change, write *Change, lo, hi int64) []Change {
	if lo == hi {
		return list
	}
	return append(list, Change{Kind: record.KindWrite, Off: lo, Len: hi - lo, Data: write.Data[lo-write.Off : hi-write.Off]})
}

// reflinkEqual reflinks into the target the whole blocks of write that the image relative has at the same offsets, and
// returns them. It ignores errors, because the caller writes all other blocks anyway.
func (m *Mirror) reflinkEqual(relative *Image, write *Change) (shared []record.Extent) {
	theirs := m.theirs[:min(write.Len, max(0, relative.Size()-write.Off))&^(BlockBytes-1)]
	if len(theirs) == 0 {
		return nil
	}
	_ = relative.withReadLock("share", write.Off, int64(len(theirs)), func() error {
		d := relative.regularFile()
		if d == nil || relative.bad.near(write.extent()) {
			return nil
		}
		if err := relative.disk.readAt(theirs, write.Off); err != nil {
			return err
		}
		for x, same := range blockrun.Equal(theirs, write.Data, write.Off, BlockBytes) {
			if !same {
				continue
			}
			err := m.to.withWriteLock("share", x.Lo, x.Len(), func(_, _ int64) error {
				return m.to.disk.reflink(&Origin{File: d.f, Off: x.Lo}, x.Lo, x.Len())
			})
			if err != nil {
				return err
			}
			shared = append(shared, x)
		}
		return nil
	})
	return shared
}
