package journal

import (
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// space watches the free space of the journal's file system. Pebble does not survive a full disk: a write blocks
// forever, or the process dies at the next WAL rotation. Writes are therefore refused before the disk is full.
type space struct {
	reserve int64
	ask     func() (int64, error)
	ballast *ballast
	quota   *atomic.Bool // gate.overQuota
	logged  func() int64 // bytes in pebble's WAL files, which need space again when they are flushed to tables
	work    func()       // wakes the janitor; must not wait
	short   atomic.Bool  // the last check found less than cleanBelow beyond the reserve
	hasData atomic.Bool  // a record that changes an image was admitted since Open

	mu      sync.Mutex
	known   int64     // free bytes at the last check
	at      time.Time // the time of the last check
	written int64     // bytes admitted or allocated since the last check
	disk    bool      // a write has hit ENOSPC since the last check
	worked  time.Time // when the janitor was last woken to free space
}

func (s *space) init(o *Options) {
	s.reserve = max(0, o.ReserveBytes)
	s.ask = o.FreeBytes
	if s.ask == nil {
		s.ask = func() (int64, error) {
			u, err := o.FS.GetDiskUsage(o.Dir)
			if errors.Is(err, ErrClosed) {
				return 0, err
			}
			if err != nil {
				return math.MaxInt64, nil // unknown free space counts as unlimited
			}
			return int64(min(u.AvailBytes, math.MaxInt64)), nil
		}
	}
}

// totalBytes is the size of the file system that holds dir, or will; 0 if unknown.
func totalBytes(fs vfs.FS, dir string) int64 {
	for ; ; dir = fs.PathDir(dir) {
		u, err := fs.GetDiskUsage(dir)
		if err == nil {
			return int64(min(u.TotalBytes, math.MaxInt64))
		}
		if errors.Is(err, vfs.ErrUnsupported) || fs.PathDir(dir) == dir {
			return 0
		}
	}
}

// boundless is the free space of a file system that has no bound, in bytes.
const boundless = math.MaxInt64 / 4

// lookLocked returns the free bytes, from the last check if that is recent.
func (s *space) lookLocked() (int64, error) {
	if s.at.IsZero() || s.disk || s.written > spaceEveryBytes || time.Since(s.at) > spaceEvery || s.known-s.written < 2*s.reserve {
		now := time.Now()
		free, err := s.ask()
		if err != nil {
			return 0, fmt.Errorf("ask for free space: %w", err)
		}
		if s.awaitsQuota() {
			free = min(free, s.reserve)
		}
		s.known = min(free, boundless)
		s.at = now
		s.written = 0
		s.disk = false
		s.short.Store(s.reserve > 0 && free < s.reserve+max(s.reserve, cleanBelow))
		if (s.short.Load() || s.ballast.needsCreating()) && now.Sub(s.worked) >= cleanEvery {
			s.worked = now
			s.work()
		}
	}
	return s.known - s.written, nil
}

// awaitsQuota reports whether a quota has cost the ballast. The file system may not show its quotas, so the disk counts as
// full until the ballast fits again.
func (s *space) awaitsQuota() bool { return s.quota.Load() && s.ballast.needsCreating() }

// need describes how much disk space a write needs, and how far it may use the reserve.
type need struct {
	bytes  int64
	urgent bool // may use half of the reserve
	state  bool // no record changes the image; with urgent, the write may use the whole reserve and the ballast
}

// take admits a write, or rejects it with ErrNoSpace. Every write must leave enough space to flush pebble's WAL to
// tables, because the WAL files could otherwise never be freed.
func (s *space) take(n need) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	free, err := s.lookLocked()
	if err != nil {
		return err
	}
	keep := s.reserve
	if n.urgent {
		keep /= 2
	}
	if free-n.bytes < keep && !(n.urgent && n.state) {
		return fmt.Errorf("%w: %d bytes are free, %d are kept in reserve", ErrNoSpace, free, keep)
	}
	logged := s.logged()
	ballast := s.ballast.bytes()
	least := min(s.reserve/8, slackBytes)
	if n.state { // admit state changes for longer, because a volume that cannot store a new epoch serves not even reads
		least = min(least, freeingBytes)
	}
	if s.reserve > 0 && free+ballast-logged-2*n.bytes < least {
		return fmt.Errorf("%w: %d bytes are free and %d in the ballast (a file that reserves space), %d are needed to empty the write-ahead logs", ErrNoSpace, free, ballast, logged+2*n.bytes+least)
	}
	if !n.state && !s.hasData.Load() {
		s.hasData.Store(true)
	}
	s.written += n.bytes
	return nil
}

// spent counts n bytes that were allocated without a call of take. After a large allocation, the next write checks the
// disk's free space again.
func (s *space) spent(n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.written += n
}

// look returns the free bytes, or 0 on error.
func (s *space) look() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	free, err := s.lookLocked()
	if err != nil {
		return 0
	}
	return max(0, free)
}

// canFree reports whether there is enough space to write a deletion.
func (s *space) canFree() bool { return s.reserve == 0 || s.look()+s.ballast.bytes() >= freeingBytes }

// full notes that a write has hit ENOSPC, so that the next write checks the disk's free space again.
func (s *space) full() {
	s.mu.Lock()
	s.disk = true
	s.mu.Unlock()
}

// hasSpaceForBallast reports whether the ballast is missing and can be recreated without starving clients.
func (s *space) hasSpaceForBallast() bool {
	return s.awaitsQuota() || s.ballast.needsCreating() && s.look() >= s.reserve+s.ballast.want+cleanBelow/2-s.ballast.bytes()
}

// diskFull frees space before a write that failed with ENOSPC is retried. It removes old WAL files and spare payload
// files, and also the ballast if the disk is still full.
func (j *Journal) diskFull() {
	j.files.drop()
	j.payloads.drop()
	if free, err := j.space.ask(); err != nil || free < slackBytes || j.gate.overQuota.Load() {
		if !j.storesOnlyState() || !j.ballast.shrink(slackBytes) {
			j.ballast.remove()
		}
	}
	j.space.full()
}

// storesOnlyState reports whether the journal is open and has taken no data, like that on a system disk. Such a journal
// must keep working while another program takes every free byte. So it frees its ballast in pieces, and allocates its
// WAL ahead even when space is short.
func (j *Journal) storesOnlyState() bool { return j.stop.opened.Load() && !j.space.hasData.Load() }

// lacksSpace turns an ENOSPC from Open into an ErrNoSpace that says how much space is needed to flush the WAL files to
// tables. It returns other errors unchanged.
func (j *Journal) lacksSpace(err error) error {
	if !errors.Is(err, syscall.ENOSPC) {
		return err
	}
	need := int64(2 * slackBytes)
	names, _ := j.o.FS.List(j.o.Dir) // on error, report the minimum
	for _, n := range names {
		if i, err := j.o.FS.Stat(j.o.FS.PathJoin(j.o.Dir, n)); err == nil && isLog(n) {
			need += i.Size()
		}
	}
	free, _ := j.space.ask() // 0 on error, which is right for a full disk
	if free > need {
		return fmt.Errorf("%w: its file system refuses writes although %d MiB are free; check its inodes with `df -i`, and its quotas", ErrNoSpace, free>>20)
	}
	return fmt.Errorf("%w: its file system has %d MiB free, and the start needs up to %d MiB; free some space there, and start the server again, as systemd does by itself", ErrNoSpace, free>>20, need>>20+1)
}
