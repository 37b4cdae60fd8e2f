package blockrepl

import (
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/image"
)

// Comes from: reads of the image that failed and took nothing down with them: a
// client's, where nobody else is in sync (conn_read.go), and those for another server's resync
// (package resync). Does: counts the first kind and keeps the last. Goes to: status.

// unreadable counts what could not be read of an image on which a volume depends.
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
		v.logr.Error("image cannot be read, and no other server is in sync; the client is told", "err", err)
	}
}
