package journal

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// pins keeps a descriptor of each table, payload file and packed file. If another program deletes them, the logs stay
// readable until the journal is closed, and can be copied to another journal.
type pins struct {
	limit int           // further files get no pin, unless they are nameless; 0 disables pins
	all   *atomic.Int64 // counts the pins of all journals

	mu    sync.Mutex // no I/O under it
	files map[string]*os.File
}

// processPins counts the pins of the process, because the limit of descriptors is that of the process too.
var processPins atomic.Int64

func (p *pins) enable() {
	p.all = &processPins
	p.files = map[string]*os.File{}
	var open unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &open) == nil {
		p.limit = int(min(open.Cur/pinsDivisor, pinsMax))
	}
}

// add pins the file at path under a name, if records are read from such a file.
func (p *pins) add(name, path string) {
	p.mu.Lock()
	full := len(p.files) >= p.limit || p.all.Load() >= int64(pinsShares*p.limit)
	p.mu.Unlock()
	if full || !strings.HasSuffix(name, ".sst") && !strings.HasPrefix(filepath.Base(name), payloadPrefix) {
		return
	}
	if f, err := os.Open(path); err == nil { // the file also works without a pin
		p.set(name, f)
	}
}

// addNameless creates and pins a file on the file system of the deleted directory dir, and reports whether it could.
// It tries the parents too, because ext4 creates nothing in a deleted directory.
func (p *pins) addNameless(name, dir string) bool {
	var own, at unix.Stat_t
	if p.limit == 0 || unix.Stat(dir, &own) != nil {
		return false
	}
	for range parentsMax {
		if f, err := os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600); err == nil {
			p.set(name, f)
			return true
		}
		dir += "/.."
		if unix.Stat(dir, &at) != nil || at.Dev != own.Dev {
			break
		}
	}
	return false
}

// use calls fn with a path to the pinned file of that name, if there is one. The path is valid during the call.
func (p *pins) use(name string, fn func(path string)) {
	p.mu.Lock()
	f := p.files[name]
	p.mu.Unlock()
	if f == nil {
		return
	}
	if raw, err := f.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { fn(fdPath(fd)) }) // it fails only if the pin was just removed
	}
}

func (p *pins) remove(name string) { p.set(name, nil) }

func (p *pins) set(name string, f *os.File) {
	p.mu.Lock()
	old := p.files[name]
	delete(p.files, name)
	if f != nil {
		p.files[name] = f
		p.all.Add(1)
	}
	p.mu.Unlock()
	if old != nil {
		p.all.Add(-1)
		_ = old.Close() // nothing was written through it
	}
}

// close removes all pins. No other call may be running.
func (p *pins) close() {
	for name := range p.files {
		p.remove(name)
	}
}
