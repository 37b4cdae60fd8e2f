package space

import (
	"maps"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// Comes from: each check of the Watch. Does: asks a file system that is running low for the blocks that it has only set
// aside, before anything is given up and before it counts as full. Goes to: the file system; a later check sees the gain.

// releaseChecks is the number of checks between two requests for one directory.
const releaseChecks = 8

// releases tracks the requests. Each runs in a goroutine of its own, so a disk that hangs delays no check and costs one
// goroutine.
type releases struct {
	mu   sync.Mutex
	last map[string]*release // by directory
}

type release struct {
	check   int // that started it
	running bool
}

// start calls do for each directory, unless that was done recently.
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

// low returns the directories, of the journal and of images, with less free space than history leaves.
func (w *Watch) low(seen *checkCache) (dirs []string) {
	d := w.JournalDisk()
	if d.Free < d.Ample() {
		dirs = append(dirs, w.Data)
	}
	for dir, free := range seen.free {
		if free < max(d.Ample(), 2*imageReserveMost) && !isPool(dir) {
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
