package volume

import (
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a link that sends old records to a slave. Does: reads them without keeping the link waiting for a slow or
// hung disk, because the link also serves the volumes on other disks. Goes to: that link, at once or at its next attempt.

// linkPatience is how long a link waits for a read.
const linkPatience = 10 * time.Millisecond

// linkReads holds the reads of one volume for which a link has stopped waiting. The zero value is ready, and safe for
// concurrent use.
type linkReads struct {
	mu    sync.Mutex                // guards reads, and is held while a read ends
	reads map[linkReadKey]*linkRead // at most wire.MaxServers, beyond those under way
}

// linkReadKey identifies a read. Within an epoch, a number always names the same record.
type linkReadKey struct {
	Epoch record.Epoch
	From  record.Seq
}

type linkRead struct {
	done chan struct{} // closed once recs and err are set
	recs []*record.Record
	err  error
}

// Read returns the result of read, or journal.ErrNotYet if that takes long. It then calls ready once a Read with the same
// key would get the result. The goroutine of a read ends when the disk answers or is given up.
func (l *linkReads) Read(key linkReadKey, read func() ([]*record.Record, error), ready func()) ([]*record.Record, error) {
	switch r, ended := l.take(key); {
	case ended && !errors.Is(r.err, journal.ErrNotYet): // otherwise the records may have arrived since
		return r.recs, r.err
	case r != nil && !ended:
		return nil, journal.ErrNotYet
	}
	r := &linkRead{done: make(chan struct{})}
	go func() {
		r.recs, r.err = read()
		if l.end(key, r) {
			ready()
		}
	}()
	timer := time.NewTimer(linkPatience)
	defer timer.Stop()
	select {
	case <-r.done:
	case <-timer.C:
	}
	if l.keep(key, r) {
		return nil, journal.ErrNotYet
	}
	return r.recs, r.err
}

// take returns the late read with that key, or nil, and forgets it if it has ended.
func (l *linkReads) take(key linkReadKey) (r *linkRead, ended bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r = l.reads[key]
	ended = r != nil && clock.IsClosed(r.done)
	if ended {
		delete(l.reads, key)
	}
	return r, ended
}

// end marks r as ended, and reports whether it was late.
func (l *linkReads) end(key linkReadKey, r *linkRead) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(r.done)
	return l.reads[key] == r
}

// keep notes r as late, unless it has ended. It drops the results that closed links have never fetched.
func (l *linkReads) keep(key linkReadKey, r *linkRead) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if clock.IsClosed(r.done) {
		return false
	}
	if l.reads == nil {
		l.reads = map[linkReadKey]*linkRead{}
	}
	if len(l.reads) >= wire.MaxServers {
		maps.DeleteFunc(l.reads, func(_ linkReadKey, old *linkRead) bool { return clock.IsClosed(old.done) })
	}
	l.reads[key] = r
	return true
}
