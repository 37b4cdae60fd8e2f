package image

import (
	"unsafe"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a large trim. Does: finds out where a trim would change or free anything. Goes to: Image.Stored, and the
// file system's map of extents.
//
// A range that Stored skips as a hole may still take space, because a file system keeps the blocks of a range that was
// zeroed or preallocated.

// Allocated returns the parts of x that hold data or take space. It may return too much: after extentsMost extents, the
// last one reaches to the end of x.
func (im *Image) Allocated(x record.Extent) (repair.Set, error) {
	var list []record.Extent
	for found, err := range im.Stored(x, 0) {
		if err != nil {
			return nil, err
		}
		if len(list) == extentsMost {
			list = append(list, record.Extent{Lo: found.Lo, Hi: x.Hi})
			break
		}
		list = append(list, found)
	}
	err := im.before(x.Lo, 1, func() error {
		d := im.mappedFile()
		if d == nil {
			return nil
		}
		kept, err := ask(im, func() ([]record.Extent, error) { return d.keptBlocks(x), nil })
		list = append(list, kept...)
		return err
	})
	return repair.Set(nil).With(list...).Within(x), err
}

// IsVacant reports whether the n bytes at off are a hole that takes no space.
func (im *Image) IsVacant(off, n int64) (vacant bool, err error) {
	err = im.reading("map", off, n, func() (err error) {
		vacant, err = im.isHole(off, n)
		if d := im.mappedFile(); vacant && d != nil {
			vacant, err = ask(im, func() (bool, error) { return d.keepsNoBlock(off, n), nil })
		}
		return err
	})
	return vacant && err == nil, err
}

// mappedFile returns the image's regular file if ranges that read as holes may still take space in it, and otherwise
// nil. On tmpfs and ZFS they cannot, because zeroing a range frees it.
func (im *Image) mappedFile() *file {
	if d := im.regularFile(); d != nil && !d.memory && d.holes == nil {
		return d
	}
	return nil
}

// keptBlocks returns the extents that the file system has allocated in x. If the file system cannot list them all, the
// rest of x counts as allocated.
func (d *file) keptBlocks(x record.Extent) (list []record.Extent) {
	m := new(fiemap)
	if m.read(d.fd, x.Lo, x.Hi, extentsMost) != nil {
		return []record.Extent{x}
	}
	for _, e := range m.extents[:m.mapped] {
		list = append(list, record.Extent{Lo: int64(e.logical), Hi: int64(e.logical + e.length)})
	}
	if len(list) == extentsMost {
		list[extentsMost-1].Hi = x.Hi
	}
	return list
}

// keepsNoBlock reports whether the file system has allocated nothing for the n bytes at off. It is cheaper than
// keptBlocks, because it only asks for the number of extents.
func (d *file) keepsNoBlock(off, n int64) bool {
	m := &fiemapHeader{start: uint64(off), length: uint64(n)}
	return ioctl(d.fd, fsIocFiemap, unsafe.Pointer(m)) == nil && m.mapped == 0
}
