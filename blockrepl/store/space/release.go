package space

import (
	"maps"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// Comes from: each check of the Watch. Does: asks a file system that is running low to free the blocks that it has set
// aside but not used, before any data is deleted and before the disk counts as full. Goes to: the file system; a later
// check sees the gain.

// releaseChecks is the number of checks between two requests to free the set-aside blocks of one directory.
const releaseChecks = 8

// releases tracks the requests that a file system free its set-aside blocks. Each request runs in a goroutine of its
// own, so a disk that hangs delays no check and costs one goroutine.
type releases struct {
	mu   sync.Mutex
	last map[string]*release // by directory
}

type release struct {
	check   int // the number of the check that started the request
	running bool
}

// start calls do in a new goroutine for each directory. It skips a directory whose last call still runs, or began fewer
// than releaseChecks checks ago.
func (r *releases) start(dirs []string, check int, do func(dir string)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.last, func(_ string, l *release) bool { return !l.running && check-l.check >= releaseChecks })
	for _, dir := range dirs {
		if r.last[dir] != nil {
			continue
		}
		if r.last == nil {
			r.last = map[string]*release{}
		}
		l := &release{check: check, running: true}
		r.last[dir] = l
		go func() {
			do(dir)
			r.mu.Lock()
			defer r.mu.Unlock()
			l.running = false
		}()
	}
}

// low returns the directories of journals and of images that are running low on space. The threshold is
// reclaim.Disk.Ample, below which history is deleted, and for images at least twice imageReserveMost. Thin pools are
// left out.
func (c *checkCache) low(places []*Place) (dirs []string) {
	forImages := int64(2 * imageReserveMost)
	for _, p := range places {
		d := c.measure(p)
		forImages = max(forImages, d.Ample())
		if d.Free < d.Ample() {
			dirs = append(dirs, p.Dir)
		}
	}
	for dir, free := range c.free {
		if free < forImages && !isPool(dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

func (w *Watch) release(dir string) {
	if w.Release != nil {
		w.Release(dir)
	} else {
		image.ReleaseSetAside(dir)
	}
}
