package image

import (
	"slices"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Comes from: Open, and the periodic look at an image's space. Does: tells a file that the operator has preallocated
// from a thin one that clients have written everywhere. Goes to: KeepBlocks, since only the first may keep trimmed
// blocks on a disk that is nearly full.
//
// Once both have been written, the file system shows no difference. The verdict is therefore reached when the last
// hole disappears, and is kept in an extended attribute. Where that fails, a restart takes a fully written file for thin.

// allocationAttr is the attribute. A file with holes has none.
const allocationAttr = "user.blockrepl.allocation"

// filledBy says what has allocated the last blocks of a file.
type filledBy int32

const (
	nothing filledBy = iota // it has holes
	clients
	operator
)

// allocationValues are the values of the attribute.
var allocationValues = [...]string{clients: "written", operator: "preallocated"}

const (
	// fallocateLeast is the smallest growth, in bytes, that is taken for a preallocation. The file system's own blocks
	// count as the file's too.
	fallocateLeast = 1 << 20
	// unwrittenRunsMax bounds the search for unwritten blocks at Open.
	unwrittenRunsMax = 1024
)

// allocation is the state of one file.
type allocation struct {
	by, stored atomic.Int32 // filledBy: now, and in the attribute

	// As of the last call of observe. Image.changing guards them.
	left    int64
	changed int64 // negative if it is not known
}

func (a *allocation) preallocated() bool { return filledBy(a.by.Load()) == operator }

// observe notes how many bytes of the file are unallocated, and how many the image has changed so far. No change may be
// under way.
func (a *allocation) observe(left, changed int64) {
	switch {
	case left > 0:
		a.by.Store(int32(nothing))
	case a.left == 0:
	case a.changed >= 0 && a.left >= fallocateLeast && a.left > 2*(changed-a.changed):
		a.by.Store(int32(operator))
	default:
		a.by.Store(int32(clients))
	}
	a.left = left
	a.changed = changed
}

// store updates the attribute. It is not retried, because not every file system has attributes.
func (a *allocation) store(fd int) {
	switch by := a.by.Load(); {
	case a.stored.Swap(by) == by:
	case filledBy(by) == nothing:
		_ = unix.Fremovexattr(fd, allocationAttr)
	default:
		_ = unix.Fsetxattr(fd, allocationAttr, []byte(allocationValues[by]), 0)
	}
}

// loadAllocation finds the state of a file that has just been opened.
func (d *file) loadAllocation() {
	need, err := d.spaceNeed()
	if err != nil {
		return
	}
	a := &d.allocation
	value := make([]byte, 16)
	by := nothing
	if n, err := unix.Fgetxattr(d.fd, allocationAttr, value); err == nil {
		by = filledBy(max(0, slices.Index(allocationValues[:], string(value[:n]))))
	}
	d.fileSystem = need.FileSystem
	a.left = need.Left
	a.changed = -1
	a.stored.Store(int32(by))
	switch {
	case need.Left > 0:
		by = nothing
	case by == nothing && d.hasUnwritten():
		by = operator
	case by == nothing:
		by = clients
	}
	a.by.Store(int32(by))
}

// hasUnwritten reports whether a sixteenth of a fully allocated file has never been written, and so reads as a hole.
// The zeroes of a client's mkfs look the same, but are fewer.
func (d *file) hasUnwritten() bool {
	var off, unwritten int64
	for runs := 0; off < d.size && runs < unwrittenRunsMax; runs++ {
		to, hole, err := d.segment(off, d.size)
		if err != nil {
			break
		}
		if hole {
			unwritten += to - off
		}
		off = to
	}
	return unwritten > off/16
}
