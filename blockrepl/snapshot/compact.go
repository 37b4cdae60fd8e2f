package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a timer, after snapshots were removed. Does: frees the old contents that only a removed snapshot needed,
// when an older snapshot keeps the log from being trimmed. It stores the remaining snapshots again as layers, as if
// they came from another server. Goes to: incoming.go.
//
// Without compaction, one old snapshot would retain the contents of every hourly or automatic snapshot taken since.

// compactStep is how many bytes of old contents a compaction copies in one step.
const compactStep = 2 << 20

// present is a pseudo-snapshot that stands for the volume's current image. Its sequence number lies after that of every
// real snapshot.
var present = Snapshot{Seq: math.MaxUint64}

// Thinned reports whether Compact may be able to free disk space: the list of snapshots has changed, or a postponed
// compaction is due.
func (p *Store) Thinned() bool {
	_, due := p.due()
	return due || p.mayCompact.Load()
}

// compactable returns the snapshots that a compaction would store again as layers, followed by the state that the
// layers then build on. That state is the oldest automatic snapshot, because automatic snapshots free their space as
// they expire, or else present. It returns nil if there is nothing to compact, a rollback or a fetch is running, or a
// snapshot is damaged.
func (s *snapshots) compactable() []Snapshot {
	_, goes := s.back()
	if goes || s.fetches() || slices.ContainsFunc(s.List, func(b Snapshot) bool { return b.Damaged }) {
		return nil
	}
	base := slices.IndexFunc(s.List, Snapshot.Automatic)
	if base < 0 {
		base = len(s.List)
	}
	for i, b := range s.List {
		if b.Layer != 0 {
			base = max(base, i+1) // Include b, because otherwise its old layer would keep the log of layers from being trimmed.
		}
	}
	if base == 0 {
		return nil
	}
	return append(slices.Clone(s.List), present)[:base+1]
}

// fetches reports whether a snapshot is being fetched from another server.
func (s *snapshots) fetches() bool { return s.Incoming != nil && !s.Incoming.Local }

// Compact frees the old contents that only removed snapshots needed, if the gain is worth the copying, and returns the
// bytes freed. It may take long. It is interrupted if a fetch of a snapshot from another server begins.
func (p *Store) Compact(ctx context.Context) (freed int64, err error) {
	thinned := p.thinnedBytes.Load()
	pending := thinned // the part that a later compaction may still free
	defer func() { p.thinnedBytes.Add(pending - thinned) }()
	var list []Snapshot
	var fetches bool
	p.change(func() {
		list, fetches = p.snapshots.compactable(), p.snapshots.fetches()
		p.mayCompact.Store(fetches) // stays set during a fetch, because the end of a fetch does not set it
	})
	var putOff *waste
	defer func() { p.putOff.Store(putOff) }()
	if fetches || list != nil && p.pinned.Load() {
		return 0, nil
	}
	if list == nil || !p.mayWaste() {
		pending = 0
		return 0, nil
	}
	d := p.space.Load().Disk()
	list, w, err := p.estimate(ctx, list, d)
	if err != nil {
		return 0, err
	}
	pending = min(thinned, w.gain())
	switch {
	case len(list) < 2 || !w.gains(d, partsMost):
		pending = 0
		return 0, nil
	case !w.worthwhile(d, p.pauseIsOver()):
		putOff = &w
		return 0, nil
	case !w.fits(d):
		putOff = &w
		p.mayCompact.Store(true)
		return 0, ErrNoSpace
	}
	if err := p.storeAllAgain(ctx, list); err != nil {
		return 0, err
	}
	pending = 0
	p.Tidy(0) // frees the earlier copy, which the compaction's own view has pinned
	p.pausesUntil.Store(new(time.Now().Add(max(pauseLeast, time.Duration(w.needed>>20)*pausePerMiB))))
	return w.gain(), nil
}

// storeAllAgain stores each snapshot of list again as a layer, newest first. list comes from compactable, so its last
// element is only the state that the layers build on.
func (p *Store) storeAllAgain(ctx context.Context, list []Snapshot) error {
	p.fetchedBefore.Store(p.fetchedBytes())
	p.compacting.Store(true)
	defer p.compacting.Store(false)
	for _, b := range slices.Backward(list[:len(list)-1]) {
		if err := p.storeAgain(ctx, b); err != nil {
			p.mayCompact.Store(true)
			return errors.Join(fmt.Errorf("compact snapshot %s: %w", b.Name, err), p.abandonLocal())
		}
	}
	return p.Sync()
}

// errUnreadable ends a compaction, which would otherwise replace blocks that the next read may return.
var errUnreadable = errors.New("some of its blocks cannot be read")

// storeAgain copies the old contents of snapshot b into a new layer over the next snapshot, or over the current image.
// The previous copy stays until the layer is complete.
func (p *Store) storeAgain(ctx context.Context, b Snapshot) error {
	a, there, err := p.beginLocal(b)
	if err != nil || !there {
		return err
	}
	delta, err := p.localDelta(b, a.Through)
	if err != nil {
		return err
	}
	defer delta.Close()
	step := func() error {
		recs, next, err := delta.Read(a.Next, compactStep)
		if slices.ContainsFunc(recs, func(r *record.Record) bool { return r.Kind == record.KindTrim }) {
			return errUnreadable
		}
		if err == nil {
			a, err = p.Put(a, recs, next, delta.compared)
		}
		return cmp.Or(err, ctx.Err())
	}
	gate := p.o.Pacer.NewGate(pacer.Scrub)
	for done := false; !done && err == nil; done = a.Next >= b.Size {
		if p.spareSpace() < 0 { // Space is short, so skip the pacer: clients need the freed space more than the disk's time.
			err = step()
		} else {
			err = gate.Do(ctx, compactStep, step)
		}
	}
	return err
}

// beginLocal registers b as the incoming snapshot of a compaction, which copies it from this server's own logs. there
// is false if b has been removed.
func (p *Store) beginLocal(b Snapshot) (a Incoming, there bool, err error) {
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	if p.snapshots.fetches() || p.closed {
		return a, false, ErrGone
	}
	i := slices.IndexFunc(p.snapshots.List, b.Same)
	if i < 0 {
		return a, false, nil
	}
	chain := p.snapshots.chain(p.snapshots.List[i].Layer)
	mayRestOn := func(o Snapshot) bool { return !o.Damaged && !skips(chain, o.Seq) }
	through := b.Seq // The new layer reaches at least as far as b's present layers, and also gets all blocks that were written since.
	for _, l := range chain {
		through = max(through, l.Through)
	}
	// Begin may clear p.since, the set of blocks whose old contents are saved already. Restore the set afterwards,
	// because those blocks go into the new layer and need not be saved again.
	saved := p.since
	a, err = p.begin(b, mayRestOn, func() (record.Seq, bool) { return through, i == len(p.snapshots.List)-1 })
	p.setSince(saved)
	a.Local = true
	if err == nil {
		p.change(func() { p.snapshots.Incoming.Local = true })
	}
	return a, true, err
}

func (p *Store) abandonLocal() error {
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	if a := p.snapshots.Incoming; a == nil || !a.Local || p.closed {
		return nil
	}
	return p.abandon()
}
