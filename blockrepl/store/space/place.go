package space

import (
	"slices"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
)

// Store is the places of a store's records and of its old contents. They are the same, unless a faster disk has the
// records.
type Store struct{ Log, Snapshots *Place }

// Places returns the store's one or two places.
func (s *Store) Places() []*Place { return slices.Compact([]*Place{s.Log, s.Snapshots}) }

// Place is a journal on its file system. Its functions wait for no disk that the server can work without; they repeat
// their last answer instead.
type Place struct {
	Dir        string // the configured directory below which the journal lies
	FileSystem uint64 // see image.SpaceNeed
	// Space returns the free bytes, and how many of them the journal reserves. stale is set for a repeated answer.
	Space func() (free, reserve int64, stale bool)
	Total func() int64 // the size of the file system; 0 if unknown
	Bytes func() int64 // the size of the journal's files

	// As of the last check: the reserve for the images on the same file system, and the result of Total.
	imageNeed, total atomic.Int64
}

// Disk measures the place for package reclaim.
func (p *Place) Disk() reclaim.Disk {
	free, reserve, stale := p.Space()
	return reclaim.Disk{Free: free, Total: p.total.Load(), Reserve: reserve, Need: max(reserve, p.imageNeed.Load()) + replica.SpaceReserve, Stale: stale}
}

// IsFull reports whether the journal has no space for the writes of clients.
func (p *Place) IsFull() bool {
	free, reserve, _ := p.Space()
	return free < reserve+replica.SpaceReserve
}
