package snapshot

import (
	"slices"

	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume whose image does not belong to its journal. Does: hides the snapshots, but leaves their logs as
// they are, because the operator may put the right image back. Goes to: the next start, or Unshelve.

// LoadShelved is like Load for a broken image. If there are named snapshots, it drops them only in memory, and the
// store writes and trims nothing until Unshelve.
func (p *Store) LoadShelved(log *journal.Log, last, reached record.Seq, broken string) error {
	value, ok, err := log.Meta(MetaKey)
	if err != nil {
		return err
	}
	var stored snapshots
	if ok && stored.decode(value) == nil { // Load reports the error
		p.shelved.Store(slices.ContainsFunc(stored.List, func(b Snapshot) bool { return !b.Automatic() }))
	}
	return p.Load(log, last, reached, broken)
}

// Shelved reports whether this server has named snapshots that it cannot read without the right image.
func (p *Store) Shelved() bool { return p.shelved.Load() }

// Unshelve drops the shelved snapshots for good. It must return before the present image is accepted or overwritten.
func (p *Store) Unshelve() {
	if !p.shelved.Load() {
		return
	}
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	p.shelved.Store(false)
	err := p.storeAndTrim()
	if err == nil {
		err = p.awaitDurable()
	}
	p.report(err)
}
