package journal

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Pool divides the memory, descriptors and spare files of one journal among several. They use one block cache, and
// each gets a fixed share of the rest, so that none ever waits for another. A Pool needs no closing.
//
// Memtables are not lent to the busiest journal, because pebble cannot shrink them again. Pebble's cache of open tables
// is not shared, because it closes files from one queue, which a hung disk would block.
type Pool struct {
	journals int

	mu    sync.Mutex // guards the fields below; no I/O under it
	users int
	cache any // a *pebble.Cache while there are users; see dbOf
}

// NewPool returns a pool for that many busy journals. Further ones may use it, and each adds a share to the total.
// A pool for one journal changes nothing.
func NewPool(journals int) *Pool { return &Pool{journals: journals} }

// shared reports whether the pool, which may be nil, is for several journals.
func (p *Pool) shared() bool { return p != nil && p.journals > 1 }

// share returns one journal's part of whole. The division does not take it below least.
func (p *Pool) share(whole, least int64) int64 {
	if !p.shared() {
		return whole
	}
	return max(whole/int64(p.journals), least)
}

// PoolSurcharge returns how many bytes to add to r's size, for a caller that trims after a fixed number of bytes. A share
// of a Pool's memtable fills sooner than a whole one, and records that are not trimmed by then are written again, to a
// table. The result is 0 if the journal shares nothing, or if r is large enough for a payload file.
func (l *Log) PoolSurcharge(r *record.Record) int64 {
	if int64(r.Stored) >= l.j.payloads.least {
		return 0
	}
	shares := memTableSize / l.j.o.Pool.share(memTableSize, memTableShareLeast)
	return (shares - 1) * int64(r.Stored)
}

// joinPool returns the block cache for a journal, or nil if it gets its own. The caller must call leavePool.
func joinPool(p *Pool) *pebble.Cache {
	if !p.shared() {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.users == 0 {
		p.cache = pebble.NewCache(cacheBytes + 2*int64(p.journals)*p.share(memTableSize, memTableShareLeast))
	}
	p.users++
	return p.cache.(*pebble.Cache)
}

func leavePool(p *Pool) {
	if !p.shared() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.users--
	if p.users == 0 {
		p.cache.(*pebble.Cache).Unref()
		p.cache = nil
	}
}
