package image

import (
	"slices"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Comes from: Open, and the periodic check of an image's space. Does: tells a file that the operator has preallocated
// from a sparse one that clients have written everywhere. Goes to: KeepBlocks, because only a preallocated file may
// keep trimmed blocks on a disk that is nearly full.
//
// Once both kinds have been written, the file system shows no difference. The verdict is therefore reached when the
// last hole disappears, and is kept in an extended attribute. Where that fails, a restart takes a fully written file
// for sparse.

// allocationAttr is the extended attribute that records whether an image file was preallocated or filled by writes. A
// file with holes does not have it.
const allocationAttr = "user.blockrepl.allocation"

// allocatedBy says who allocated an image file's last holes: clients by writing, or the operator by preallocating.
type allocatedBy int32

const (
	nothing allocatedBy = iota // the file still has holes
	clients
	operator
)

// allocationValues maps each allocatedBy to its value in the extended attribute allocationAttr.
var allocationValues = [...]string{clients: "written", operator: "preallocated"}

const (
	// fallocateLeast is the smallest growth of a file's allocation, in bytes, that is taken for a preallocation. Less
	// may be the file system's own metadata blocks, which count as the file's too.
	fallocateLeast = 1 << 20
	// unwrittenRunsMax bounds how many runs of data or holes Open examines to find out whether a file was preallocated.
	unwrittenRunsMax = 1024
)

// allocation tracks whether an image file has holes, was preallocated by the operator, or was filled by clients'
// writes.
type allocation struct {
	by, stored atomic.Int32 // each an allocatedBy: the current one, and the one in the extended attribute

	// left is how many bytes of the file were unallocated at the last call of observe, and changed is how many bytes
	// the image had changed by then. Image.changing guards both.
	left    int64
	changed int64 // negative if it is not known
}

func (a *allocation) preallocated() bool { return allocatedBy(a.by.Load()) == operator }

// observe takes a measurement: left bytes of the file are unallocated, and the image has changed that many bytes so
// far. If the last holes have vanished much faster than writes explain, it concludes that the operator preallocated the
// file. No change may be under way.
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

// store writes the verdict to the file's extended attribute, if it has changed. A failure is not retried, because not
// every file system has extended attributes.
func (a *allocation) store(fd int) {
	switch by := a.by.Load(); {
	case a.stored.Swap(by) == by:
	case allocatedBy(by) == nothing:
		_ = unix.Fremovexattr(fd, allocationAttr)
	default:
		_ = unix.Fsetxattr(fd, allocationAttr, []byte(allocationValues[by]), 0)
	}
}

// loadAllocation finds out whether a file that has just been opened has holes, was preallocated, or was filled by
// writes.
func (d *file) loadAllocation() {
	need, err := d.spaceNeed()
	if err != nil {
		return
	}
	a := &d.allocation
	value := make([]byte, 16)
	by := nothing
	if n, err := unix.Fgetxattr(d.fd, allocationAttr, value); err == nil {
		by = allocatedBy(max(0, slices.Index(allocationValues[:], string(value[:n]))))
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

// hasUnwritten reports whether more than a sixteenth of a fully allocated file has never been written, and so reads as
// a hole. That is a sign of preallocation. The ranges that a client's mkfs has zeroed look the same, but are smaller.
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
