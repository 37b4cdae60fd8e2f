package snapshot

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
)

// Comes from: the job that holds projects to their bounds. Does: measures the store, and drops history on request. Goes
// to: space.go.

// Use is the disk space of a store, in bytes.
type Use struct {
	History int64 // records, and the automatic snapshots before the oldest named snapshot
	Named   int64 // the old contents since the oldest named snapshot
}

// Use measures the store. It does not wait for a change of the store.
func (p *Store) Use() (u Use) {
	if p.idle.Load() {
		return u
	}
	u.History = p.historyBytes()
	rest := p.lastingBytes()
	p.mu.Lock()
	defer p.mu.Unlock()
	named := false
	for i, b := range p.snapshots.List {
		bytes := min(rest, p.usage.bytes[b.Seq])
		if i == len(p.snapshots.List)-1 { // the newest has grown since the last Tidy
			bytes = rest
		}
		rest -= bytes
		named = named || !b.Automatic()
		if named {
			u.Named += bytes
		} else {
			u.History += bytes
		}
	}
	return u
}

// lastingBytes returns the size of the old contents, without a compaction's second copy and what the next one may free.
// A project must not lose data for space that is about to come back.
func (p *Store) lastingBytes() int64 {
	// These are read first, because the compaction may end meanwhile.
	thinned := p.thinnedBytes.Load()
	doubled := p.compacting.Load() || p.pinned.Load()
	bytes := p.fetchedBytes()
	if doubled {
		bytes = min(bytes, p.fetchedBefore.Load())
	}
	if log := p.log.Load(); log != nil {
		bytes += log.Bytes()
	}
	return max(0, bytes-thinned)
}

// DropHistory drops the oldest part of the history, and reports whether there was any. It may wait for a few seconds.
func (p *Store) DropHistory() bool {
	return slices.ContainsFunc(p.Offers(), func(o reclaim.Offer) bool { return o.Give() })
}

// Disk returns the state of the disk that holds the old contents.
func (p *Store) Disk() reclaim.Disk { return p.space.Load().Disk() }
