package changes

import "path/filepath"

// Comes from: a disk that is nearly full. Does: forgets the oldest changes, because clients would otherwise wait for
// space that only saves a resync or a backup some reading. Goes to: log.go, at the next Sync.

// Bytes returns the size of the record's runs (sorted files). It does not wait for the disk.
func (r *Record) Bytes() int64 { return r.bytes.Load() }

// shortenLocked deletes the oldest run, and returns its size. Queries that need the run fail from now on.
// It writes nothing, so it works on a full disk. If the server crashes before the next Sync, the missing
// file counts as damage, and the record begins anew.
func (r *Record) shortenLocked() int64 {
	if len(r.runs) == 0 {
		return 0
	}
	oldest := r.runs[0]
	r.mu.Lock()
	r.origin = max(r.origin, oldest.newest)
	r.mu.Unlock()
	r.runs = r.runs[1:]
	r.failed = true
	_ = r.store().files.Remove(filepath.Join(r.dir(), oldest.name())) // if this fails, the next rewrite of the log removes the file
	r.measureLocked()
	return oldest.pages * pageBytes
}

// yieldLocked shortens a large record while its disk is nearly full.
func (r *Record) yieldLocked() {
	for r.Bytes() > yieldAbove && r.store().checkFree(spareLeast) != nil && r.shortenLocked() > 0 {
	}
}

func (r *Record) measureLocked() {
	pages := int64(0)
	for _, x := range r.runs {
		pages += x.pages
	}
	r.bytes.Store(pages * pageBytes)
}
