package image

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// comes from: a blocking read of a file on ext4 or XFS
// does:       reads past the page cache, if the read is large, random and not cached at all
// goes to:    the check of the sums, like any read
//
// For such a read the page cache would allocate, fill, copy and later evict hundreds of single pages.

// bypass chooses the reads that skip the page cache.
type bypass struct {
	allowed bool // the file system suits direct reads
	streams streams
	misses  atomic.Int64 // counts the large, random reads that were not cached
}

// streams recognizes sequential readers, also if they take turns.
type streams struct {
	mu   sync.Mutex
	ends [streamsMax]int64 // where the latest read of each stream has ended, the most recent first
}

// note records a read of [lo, hi), and reports whether it continues a stream. It only has to be near the previous read,
// because concurrent requests overtake each other. It must continue an older stream exactly, or else many random reads
// of a small volume would pass.
func (s *streams) note(lo, hi int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	jump := lo - s.ends[0]
	i := slices.Index(s.ends[:], lo)
	continues := i >= 0 || max(jump, -jump) <= streamBytes
	if i < 0 {
		i = streamsMax - 1
	}
	copy(s.ends[1:], s.ends[:i])
	s.ends[0] = hi
	return continues
}

// bypasses reports whether the read of p at off should skip the page cache, and notes the read.
func (d *file) bypasses(p []byte, off int64) bool {
	b := &d.bypass
	if !b.allowed || len(p) < bypassLeast || toBlockStart(p) != 0 || len(p)%BlockBytes != 0 || off%BlockBytes != 0 {
		return false
	}
	if b.streams.note(off, off+int64(len(p))) {
		return false
	}
	if some, err := d.anyCached(off, len(p)); some || err != nil {
		return false
	}
	return b.misses.Add(1)%cacheEvery != 0
}

// readPastCache reads p with O_DIRECT. It returns false if that is not possible. The descriptor lasts for one read,
// because a server may have a thousand images.
func (d *file) readPastCache(p []byte, off int64) (tried bool, err error) {
	fd, err := unix.Open(fmt.Sprintf("/proc/self/fd/%d", d.fd), unix.O_RDONLY|unix.O_DIRECT|unix.O_CLOEXEC, 0)
	if err != nil {
		return false, nil
	}
	defer unix.Close(fd)
	err = (&file{fd: fd}).readAt(p, off)
	if errors.Is(err, unix.EINVAL) {
		return false, nil
	}
	return true, err
}

// anyCached reports whether the page cache has any of the n bytes at off. It starts no read.
func (d *file) anyCached(off int64, n int) (bool, error) {
	page := unix.Getpagesize()
	before := int(off % int64(page))
	view, err := unix.Mmap(d.fd, off-int64(before), before+n, unix.PROT_NONE, unix.MAP_SHARED)
	if err != nil {
		return false, err
	}
	defer unix.Munmap(view)
	states := make([]byte, (len(view)+page-1)/page)
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&view[0])), uintptr(len(view)), uintptr(unsafe.Pointer(&states[0])))
	if errno != 0 {
		return false, errno
	}
	return slices.ContainsFunc(states, func(state byte) bool { return state&1 != 0 }), nil
}

// toBlockStart returns how many bytes of p precede the first address that is aligned for O_DIRECT.
func toBlockStart(p []byte) int {
	return int(-uintptr(unsafe.Pointer(unsafe.SliceData(p))) % BlockBytes)
}
