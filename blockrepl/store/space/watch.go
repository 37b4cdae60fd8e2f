package space

import (
	"log/slog"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the file systems of the journals and the images. Does: periodically checks the available space.
// Goes to: each volume's state machine and from there to the master, which blocks writes before any server's
// disk is full (rule M11). The journal and this package keep reserves of their own.

const (
	// Every is the interval between checks of the free space, and between retries of a write that found none.
	Every = 250 * time.Millisecond
	// step is the smallest change of free space that is reported to a volume, in bytes. With much free space the
	// threshold is 1/stepDivisor of that space, because every check would otherwise wake all of a server's 1,000
	// volumes. A volume that is being written gets every result.
	step        = 1 << 20
	stepDivisor = 16
	// idleChecks is the number of checks after which an idle image is asked again how much it can still grow.
	idleChecks = 8
	// retryChecks is the number of checks within which a write that found no space is retried, even on a busy host.
	retryChecks = 8
	// boundless is the space reported for an image that needs none, in bytes.
	boundless = math.MaxInt64 / 4
)

// Watch monitors a server's free disk space. One Watch serves all stores, because the images on one disk may belong to
// several stores, and must share its free space.
type Watch struct {
	Stores  func() []*Store                 // the open ones
	Volumes int                             // expected number of volumes, used until all are registered
	Free    func(dir string) (int64, error) // of dir's file system or of a thin pool, in bytes
	Release func(dir string)                // replaces image.ReleaseSetAside, unless it is nil
	Logger  *slog.Logger

	releases releases

	mu       sync.Mutex // guards accounts and their mutable fields
	accounts []*Account
	checks   int // checks so far; only Check changes it, under mu
}

// Check notifies the volumes whose available space has changed, and reports whether all file systems have ample space.
// The server calls it at intervals of Every, or less often while space is ample and all volumes are quiescent.
func (w *Watch) Check() (ample bool) {
	w.mu.Lock()
	accounts := slices.Clone(w.accounts)
	w.checks++
	w.mu.Unlock()
	// Read each volume's last applied record number before measuring, so that the measured space reflects at least
	// those records.
	at := make([]record.Seq, len(accounts))
	for i, r := range accounts {
		at[i] = r.volume.Applied()
	}
	for i, r := range accounts {
		if r.asked != at[i] || (w.checks+i)%idleChecks == 0 {
			r.refresh()
			r.asked = at[i]
		}
	}
	seen := newCheckCache()
	for i, r := range accounts {
		now, sharers := w.freeOf(r, seen)
		now.Image.At = at[i]
		if dir := r.dirOutOfSpace(); dir != "" && !now.Disk.Short() { // writes fail despite free space: a quota, or no room for metadata
			now.Disk.Free = 0
			now.Disk.Path = dir
		}
		if r.shouldReport(&now, sharers) {
			r.volume.Space(now)
		}
	}
	places := w.places()
	for _, p := range places {
		p.imageNeed.Store(seen.reserve[p.FileSystem])
		if p.total.Load() == 0 || w.checks%idleChecks == 0 {
			p.total.Store(p.Total())
		}
	}
	low := seen.low(places)
	w.releases.start(low, w.checks, w.release)
	return len(low) == 0
}

func (w *Watch) places() (list []*Place) {
	for _, s := range w.Stores() {
		list = append(list, s.Places()...)
	}
	return list
}

// shouldReport reports whether the space in now differs enough from the last report to tell the volume. If so, it
// stores now as the last report.
func (r *Account) shouldReport(now *replica.Space, sharers int64) bool {
	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	old := &r.last
	// Always report a new Image.At (the applied record number that the measurement covers), because the state machine
	// deducts each record from the free space until a check has covered it.
	if r.reported && now.Image.At == old.Image.At && !far(now.Free, old.Free, 1) && !far(now.Image.Bytes, old.Image.Bytes, sharers) &&
		!far(now.Disk.Free, old.Disk.Free, 1) { // status shows changes below the reserve too
		return false
	}
	r.last = *now
	r.reported = true
	return true
}

func far(a, b, sharers int64) bool {
	near := max(step/sharers, (min(a, b)-replica.SpaceReserve)/stepDivisor)
	return a-b >= near || b-a >= near
}

// shareParts is the factor by which each image's share of the free space is reduced when several images use one file
// system. The margin covers a slow image that still has an earlier allowance in flight while the others have used
// theirs and received more.
const shareParts = 4

// poolParts is a further factor by which an image's share of the free space is reduced in a thin pool, where a small
// write may allocate a whole chunk.
const poolParts = 4

// share returns how much of a file system's free space each of its sharers (images) may use until the next check. The master
// delays writes, without failing them, while more than the share minus SpaceReserve would be in flight. So the writes
// in flight of all images fit, except for one change of any size for each image, which the reserve covers.
func share(free, sharers int64) int64 {
	if sharers > 1 {
		sharers *= shareParts
	}
	return min(free, replica.SpaceReserve) + max(0, free-replica.SpaceReserve)/sharers
}

// DirOf returns an image's directory after resolving symlinks. A path that does not exist on the host is used
// as is, and so is the name of a thin pool.
func DirOf(path string) string {
	if isPool(path) {
		return path
	}
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real
	}
	return filepath.Dir(path)
}

func isPool(place string) bool { return strings.HasPrefix(place, lvm.Prefix) }

// checkCache caches results during one check, so that each file system is queried once for all its images.
type checkCache struct {
	places  map[*Place]reclaim.Disk
	free    map[string]int64  // by directory
	demand  map[uint64]demand // by image.SpaceNeed.FileSystem
	reserve map[uint64]int64  // by file system too; the largest reserve that any image needs
}

// demand is the number of images that can still grow on a file system, and their total growth.
type demand struct{ images, left int64 }

func newCheckCache() *checkCache {
	return &checkCache{map[*Place]reclaim.Disk{}, map[string]int64{}, map[uint64]demand{}, map[uint64]int64{}}
}

func (c *checkCache) measure(p *Place) reclaim.Disk {
	d, ok := c.places[p]
	if !ok {
		d = p.Disk()
		c.places[p] = d
	}
	return d
}

// tighter returns the directory and the figures of the store's place that has less space to spare.
func (c *checkCache) tighter(s *Store) (dir string, free, reserve int64) {
	log, old := c.measure(s.Log), c.measure(s.Snapshots)
	if old.Free-old.Reserve < log.Free-log.Reserve {
		return s.Snapshots.Dir, old.Free, old.Reserve
	}
	return s.Log.Dir, log.Free, log.Reserve
}

// freeOf returns a volume's available space, including its image's share in uncompressed bytes, and the
// number of images that share the file system.
func (w *Watch) freeOf(r *Account, seen *checkCache) (now replica.Space, sharers int64) {
	path, free, reserve := seen.tighter(r.store.Load())
	now.Disk = wire.Disk{Free: min(free, record.MaxSize), Need: reserve + replica.SpaceReserve, Path: path}
	// Report at least one byte, because peers read zero as unknown.
	now.Free = max(1, free-reserve)
	if r.image == nil || r.image.Device() {
		now.Image.Bytes = boundless // a block device is fully allocated
		return now, 1
	}
	w.mu.Lock()
	dir := r.dir
	w.mu.Unlock()
	n, asked := seen.free[dir]
	if !asked {
		var err error
		if n, err = w.Free(dir); err != nil {
			w.Logger.Debug("free space not known", "dir", dir, "err", err)
			n = boundless
		}
		seen.free[dir] = n
	}
	var still image.SpaceNeed
	still, reserve, sharers = w.reserve(r, seen)
	seen.reserve[still.FileSystem] = max(seen.reserve[still.FileSystem], reserve)
	if isPool(dir) {
		sharers *= poolParts
	}
	// When space is short, keep a preallocated image allocated. Blocks freed by TRIM could be taken by
	// others before they are rewritten.
	most := ImageReserve(still.Total)
	r.image.KeepBlocks(still.Left == 0 && reserve < most && n < 2*most)
	now.Image.Bytes = max(1, share(n-reserve, sharers))
	if still.Left == 0 && still.Spare == 0 {
		now.Image.Bytes = boundless // the image is overwritten in place, and needs no space
	}
	if n-reserve < now.Free {
		now.Free = max(1, n-reserve)
		now.Disk = wire.Disk{Free: min(n, record.MaxSize), Need: reserve + replica.SpaceReserve, Path: dir}
	}
	return now, sharers
}

// reserve returns how much a volume's image can still grow, the reserve on its file system, and how many
// images there can grow. The reserve is capped at their total growth. Allocated blocks need none, but blocks
// freed by TRIM count again.
func (w *Watch) reserve(r *Account, seen *checkCache) (still image.SpaceNeed, need, sharers int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.still == nil {
		return image.SpaceNeed{Left: r.image.Size()}, imageReserveMost, int64(max(1, w.Volumes, len(w.accounts)))
	}
	still = *r.still
	all, ok := seen.demand[still.FileSystem]
	if !ok {
		for _, o := range w.accounts {
			if o.still != nil && o.still.FileSystem == still.FileSystem && (o.still.Left > 0 || o.still.Spare > 0) {
				all.images++
				all.left = min(all.left+o.still.Left, boundless)
			}
		}
		seen.demand[still.FileSystem] = all
	}
	needs := Needs{Total: still.Total, Spare: still.Spare}
	if still.Left > 0 { // the other images may use the space first
		needs.Left = all.left
	}
	return still, needs.images(), max(1, all.images)
}
