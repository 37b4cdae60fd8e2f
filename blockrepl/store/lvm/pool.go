package lvm

import (
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// Comes from: the writes of images, the space watch and placement. Does: measures a pool, and keeps account of
// the chunks that writes in the page cache may still allocate. Goes to: the caller.

const (
	// measureKept is how long a measurement of a pool's free space is cached.
	measureKept = 100 * time.Millisecond
	// floorBytes is the space that Reserve always leaves free in a pool.
	floorBytes = 8 << 20
	// Reserve reports a pool as crowded once its reservations exceed both reservedLeast and half of the free space
	// above crowdBytes. crowdBytes equals the reserve of the space watch. The watch sees only allocated chunks, so the
	// chunks that are merely reserved must stay few.
	crowdBytes    = 256 << 20
	reservedLeast = 16 << 20
	// growAgain is the pause before a failed lvextend is repeated.
	growAgain = 5 * time.Second
)

// pool is a thin pool, with the space that is reserved in it for writes that are still in the page cache.
type pool struct {
	s    *Store
	name Name

	mu       sync.Mutex // guards the fields below; held while the device mapper answers
	reserved int64      // bytes
	space    poolSpace
	measured time.Time // zero: space is outdated
}

func (s *Store) poolOf(name Name) *pool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pools == nil {
		s.pools = map[Name]*pool{}
	}
	if s.pools[name] == nil {
		s.pools[name] = &pool{s: s, name: name}
	}
	return s.pools[name]
}

// Space returns the bytes that a pool can still allocate, and its size. It runs no program.
func (s *Store) Space(pool Name) (free, total int64, err error) {
	space, err := s.poolOf(pool).measure(measureKept)
	return space.free, space.total, err
}

// UUID identifies the pool for new images, which must be active. A pool that is deleted and created again gets another
// UUID. The call runs no program.
func (s *Store) UUID() (string, error) {
	space, err := s.poolOf(s.pool).measure(measureKept)
	return space.uuid, err
}

// Disks returns the disk ids that occur in the names of this server's logical volumes. inPool covers the pool for new
// images, and inGroup its whole volume group.
func (s *Store) Disks() (inPool, inGroup []string, err error) {
	s.commands.Lock()
	defer s.commands.Unlock()
	if err := s.findPool(s.pool, 0); err != nil {
		return nil, nil, err
	}
	for name, v := range s.listings[s.pool.VG].volumes {
		id := Name{s.pool.VG, name}.Disk()
		if id == "" || !v.has(s.tag) {
			continue
		}
		inGroup = append(inGroup, id)
		if v.Pool == s.pool.LV {
			inPool = append(inPool, id)
		}
	}
	slices.Sort(inPool)
	return inPool, inGroup, nil
}

// Probe reads the first block of a pool's data past the page cache, which shows whether the disk below answers. It
// returns nil if the server may not open that device.
func (s *Store) Probe(pool Name) error {
	f, err := os.OpenFile("/dev/mapper/"+pool.mapped()+"_tdata", os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return nil
	}
	defer f.Close() // nothing was written
	block, err := unix.Mmap(-1, 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return nil
	}
	defer unix.Munmap(block)
	_, err = f.ReadAt(block, 0)
	return err
}

// measure returns the pool's space. It asks the device mapper unless the last measurement is younger than age.
func (p *pool) measure(age time.Duration) (poolSpace, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.measureLocked(age)
}

func (p *pool) measureLocked(age time.Duration) (poolSpace, error) {
	if time.Since(p.measured) < age {
		return p.space, nil
	}
	space, err := p.s.measurePool(p.name)
	if err != nil {
		return space, fmt.Errorf("measure thin pool %s: %w", p.name, err)
	}
	p.space = space
	p.measured = time.Now()
	return space, nil
}

// device implements image.Thin.
type device struct {
	s     *Store
	name  Name
	pool  *pool
	chunk int64

	growErr error // of the last Grow, at growAt; owned by the image's writer
	growAt  time.Time
}

func (d *device) Chunk() int64 { return d.chunk }

// Reserve reserves n bytes of the pool for writes that are about to be made. It refuses if they do not fit, or if the
// pool cannot be measured. crowded reports that reservations take up too much of the free space.
func (d *device) Reserve(n int64) (ok, crowded bool) {
	p := d.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	space, err := p.measureLocked(measureKept)
	if err != nil || p.reserved+n > space.free-floorBytes {
		return false, true
	}
	p.reserved += n
	return true, p.reserved > max(reservedLeast, (space.free-crowdBytes)/2)
}

// Release ends the reservation of n bytes. It also discards the cached measurement, which may be older than the chunks
// that the writes have allocated.
func (d *device) Release(n int64) {
	p := d.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reserved -= n
	p.measured = time.Time{}
}

func (d *device) Allocation() (bytes, end int64, err error) { return d.s.allocation(d.name) }

func (d *device) Space() (image.ThinSpace, error) {
	space, err := d.pool.measure(measureKept)
	if err != nil {
		return image.ThinSpace{}, err
	}
	allocated, err := d.s.Allocated(d.name)
	return image.ThinSpace{Allocated: allocated, Free: space.free, Total: space.total, Pool: space.device}, err
}

func (d *device) Grow(size int64) error {
	if d.growErr != nil && time.Since(d.growAt) < growAgain {
		return d.growErr
	}
	d.s.commands.Lock()
	defer d.s.commands.Unlock()
	d.growErr = d.s.extend(d.name, size)
	d.growAt = time.Now()
	return d.growErr
}
