package image

import (
	"math/bits"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// zfsMagic is the type that statfs reports for OpenZFS.
const zfsMagic = 0x2fc12fc1

// holeMap tracks a file's holes in memory, on file systems where asking for them would stall clients.
//
// OpenZFS finds holes only in blocks that are on disk. So by default (zfs_dmu_offset_next_sync), SEEK_DATA and
// SEEK_HOLE on a modified file lock all of it against writers until the pool has synced its transaction group;
// see zfs_holey_common and dmu_offset_next. An fsync does not avoid that, since it commits only the intent log.
//
// The file system is therefore asked only at Open, before there are writers. The map errs on one side only: a
// chunk that it calls a hole reads as zeroes, and a chunk with data may be mostly holes.
type holeMap struct {
	mu   sync.RWMutex // the stripe locks do not suffice, because one word of data spans all stripes
	data chunkSet     // each holeChunk that may hold data; all others are holes
}

// loadHoleMap asks the file system for the holes of d. After an error, or once the time patience has passed, it counts
// the rest of the file as data.
func loadHoleMap(d *file, patience time.Duration) *holeMap {
	m := &holeMap{}
	var deadline time.Time
	for off := int64(0); off < d.size; {
		to, hole, err := d.seek(off, d.size)
		if off == 0 { // start the clock after the first seek, the only one that can wait for the ZFS pool
			deadline = time.Now().Add(patience)
		}
		if err != nil || !time.Now().Before(deadline) {
			to = d.size
			hole = false
		}
		if !hole {
			m.data.add(off/holeChunk, chunksIn(to))
			to = chunksIn(to) * holeChunk
		}
		off = to
	}
	return m
}

// chunksIn returns the number of chunks that n bytes need.
func chunksIn(n int64) int64 { return (n + holeChunk - 1) / holeChunk }

// record updates the map after a group of changes to a volume of size bytes. If the group has not completed, any part
// of it may have reached the file, so its writes count but its trims do not. A nil map does nothing.
func (m *holeMap) record(group []Change, size int64, completed bool) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range group {
		c := &group[i]
		switch end := c.Off + c.Len; {
		case c.Kind == record.KindWrite:
			m.data.add(c.Off/holeChunk, chunksIn(end))
		case c.Kind != record.KindTrim || !completed:
		case end == size:
			m.data.remove(chunksIn(c.Off), chunksIn(end))
		default:
			m.data.remove(chunksIn(c.Off), end/holeChunk)
		}
	}
}

// segment returns the end of the run of data or hole that begins at off, at most end, and whether it is a hole.
func (m *holeMap) segment(off, end int64) (to int64, hole bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	chunk := off / holeChunk
	known := int64(len(m.data)) * 64
	hole = chunk >= known || m.data[chunk/64]>>(chunk%64)&1 == 0
	for ; chunk < min(known, chunksIn(end)); chunk += 64 - chunk%64 {
		other := m.data[chunk/64]
		if !hole {
			other = ^other
		}
		other >>= chunk % 64
		if other != 0 {
			return min(end, (chunk+int64(bits.TrailingZeros64(other)))*holeChunk), hole
		}
	}
	if hole {
		return end, true
	}
	return min(end, known*holeChunk), false
}
