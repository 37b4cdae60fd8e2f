package snapshot

import (
	"context"
	"errors"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a copy that moves to another store. Does: holds the logs still, and exchanges them for their copies while
// views stay open. Goes to: the other journal.

// Place is a journal that has equal copies of a Store's logs.
type Place struct {
	Log, Fetched *journal.Log
	Space        *reclaim.Reclaimer
	FileSystem   uint64
}

// Hold keeps the logs from changing until Release. Views can still be read. It returns false if ctx ends first, or if
// an earlier write has failed.
func (p *Store) Hold(ctx context.Context) bool {
	if clock.Take(ctx, p.changeLock) != nil {
		return false
	}
	for _, w := range p.pending {
		if w.Wait() != nil {
			p.unlockChanges()
			return false
		}
	}
	return true
}

// Release ends a Hold.
func (p *Store) Release() { p.unlockChanges() }

// MoveTo has the store use other logs. The caller has called Hold and paused the applier, and Options.Records returns
// the volume's new log already. The old logs must stay readable until the returned channel is closed.
func (p *Store) MoveTo(to Place) (unread <-chan struct{}) {
	if p.log.Load() != nil {
		p.log.Store(to.Log)
	}
	if p.fetched.Load() != nil {
		p.fetched.Store(to.Fetched)
	}
	p.dropLayouts() // their files lie on the old disk
	p.space.Swap(to.Space).Remove(p)
	to.Space.Add(p)
	p.o.FileSystem = to.FileSystem
	return p.pins.retire()
}

// MoveViews makes the temporary files of the open views anew after MoveTo, so that the old disk can be unmounted. Readers
// and writers continue meanwhile.
func (p *Store) MoveViews() {
	for _, v := range p.openViews() {
		if err := errors.Join(v.where.rewrite(), v.written.rewrite()); err != nil && !errors.Is(err, errMapClosed) && !v.Gone() {
			p.o.Logger.Warn("an open snapshot keeps the copy's old disk busy until its readers end", "snapshot", v.below.Name, "err", err)
		}
	}
}

// PinLogs keeps a move from deleting the volume's own log and the store's logs until unpin is called. Call it before
// you get a log to read. p may be nil.
func (p *Store) PinLogs() (unpin func()) {
	if p == nil {
		return func() {}
	}
	return p.pins.add()
}

// pins counts the readers of the current logs.
type pins struct {
	mu      sync.Mutex
	current *pinCount
}

type pinCount struct {
	readers int
	none    chan struct{} // nil until the logs are replaced; closed when their last reader ends
}

func (p *pins) add() (remove func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.current == nil {
		p.current = new(pinCount)
	}
	c := p.current
	c.readers++
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		c.readers--
		if c.readers == 0 && c.none != nil {
			close(c.none)
		}
	}
}

// retire returns a channel that is closed once the readers so far have ended.
func (p *pins) retire() <-chan struct{} {
	defer p.add()()
	p.mu.Lock()
	defer p.mu.Unlock()
	old := p.current
	p.current = nil
	old.none = make(chan struct{})
	return old.none
}

// Suspect notes damage that a move has found in the old contents, so that the snapshots are fetched again.
func (p *Store) Suspect(damage *journal.CorruptError) { p.suspect(damage.Seq, damage) }

// Keepers names the snapshots whose removal frees record seq of the old contents, oldest first.
func (p *Store) Keepers(seq record.Seq) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.snapshots.keepers(seq)
}

// keepers may name snapshots that never read the record, because a log is freed only at its ends.
func (s *snapshots) keepers(seq record.Seq) (names []string) {
	for _, b := range s.List {
		keeps := b.After < seq
		if seq > fetchedBase {
			i, ok := layerOf(s.Layers, b.Layer)
			keeps = ok && seq <= s.Layers[i].Last
		}
		if keeps {
			names = append(names, b.Name)
		}
	}
	return names
}
