package server

import (
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// Comes from: client reads that failed on the last in-sync server (conn_read.go). Does: counts them and keeps
// the last error. Goes to: the status, along with the read errors that package resync tracks.

// unreadable counts failed client reads.
type unreadable struct {
	mu   sync.Mutex
	n    uint64
	last string
}

func (u *unreadable) note(v *Volume, err *image.Error) {
	u.mu.Lock()
	u.n++
	first := u.n == 1
	u.last = err.Error()
	u.mu.Unlock()
	if first {
		v.logr.Error("image cannot be read, and no other server is in sync; the client gets an error", "err", err)
	}
}
