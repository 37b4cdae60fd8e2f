package reservation

import (
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the server's copies. Does: caches their total sizes for each disk, so that a space request costs the same
// however many volumes there are. Goes to: each Forecast.

// recountAfter, multiplied by the number of copies, is how long a tally is used before all copies are read again: half
// a minute for 1000 copies. The sizes stay exact meanwhile. Only the used bytes of the copies without a reservation
// lag, and those merely rank the disks.
const recountAfter = 30 * time.Millisecond

// tally caches the server's copies, and their total sizes on each disk.
type tally struct {
	copies map[record.VolumeID]Copy // without those that have no id
	disks  map[string]sum
	until  time.Duration // when all copies are read again
}

type sum struct{ promisedBytes, unwrittenBytes int64 }

func (s sum) with(c Copy) sum {
	return sum{s.promisedBytes + c.SizeBytes, s.unwrittenBytes + c.SizeBytes - c.UsedBytes}
}

func (s sum) without(c Copy) sum {
	return sum{s.promisedBytes - c.SizeBytes, s.unwrittenBytes - c.SizeBytes + c.UsedBytes}
}

func newTally(list []Copy, now time.Duration) *tally {
	t := &tally{copies: make(map[record.VolumeID]Copy, len(list)), disks: map[string]sum{}, until: now + time.Duration(len(list))*recountAfter}
	for _, c := range list {
		t.add(c)
		if c.Volume.IsZero() { // do not reuse this tally: the copy would count twice once it has an id
			t.until = now
		}
	}
	return t
}

func (t *tally) add(c Copy) {
	t.disks[c.Disk] = t.disks[c.Disk].with(c)
	if !c.Volume.IsZero() {
		t.copies[c.Volume] = c
	}
}

func (t *tally) remove(id record.VolumeID) {
	if c, known := t.copies[id]; known {
		t.disks[c.Disk] = t.disks[c.Disk].without(c)
		delete(t.copies, id)
	}
}

// changes holds the volumes that have changed since the last tally. It has a lock of its own, because the loop of a
// volume must not wait for a tally.
type changes struct {
	mu      sync.Mutex
	volumes map[record.VolumeID]bool
}

// Changed must be called after a volume has started or stopped, or its copy has changed its size or disk. The zero id
// stands for all volumes. Changed does not block.
func (b *Ledger) Changed(volume record.VolumeID) {
	c := &b.changes
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.volumes == nil {
		c.volumes = map[record.VolumeID]bool{}
	}
	if len(c.volumes) >= entriesMax {
		volume = record.VolumeID{}
	}
	c.volumes[volume] = true
}

func (c *changes) take() map[record.VolumeID]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	taken := c.volumes
	c.volumes = nil
	return taken
}

// tallyLocked brings the tally up to date, and returns it. It reads all copies if the tally has expired. Otherwise it
// reads only the copies that have changed or have a reservation, and the copy of the given volume, which may be zero.
func (b *Ledger) tallyLocked(volume record.VolumeID) *tally {
	changed := b.changes.take()
	if b.CopyOf == nil || b.tally == nil || b.clock() >= b.tally.until || changed[record.VolumeID{}] {
		b.tally = newTally(b.server.Copies(), b.clock())
		return b.tally
	}
	reread := func(id record.VolumeID) {
		if id.IsZero() {
			return
		}
		b.tally.remove(id)
		if c, runs := b.CopyOf(id); runs {
			b.tally.add(c)
		}
	}
	reread(volume)
	for id := range changed {
		reread(id)
	}
	for _, e := range b.entries {
		reread(e.Volume)
	}
	return b.tally
}
