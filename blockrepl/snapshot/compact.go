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

// Comes from: a timer, after snapshots have gone. Does: frees the old contents that only a removed snapshot needed,
// when an older one keeps the log from being trimmed. It stores the remaining snapshots again as layers, as if they
// came from another server. Goes to: incoming.go.
//
// Without it, one old snapshot would retain the contents of every hourly or automatic snapshot taken since.

// compactStep is the content of one step, in bytes.
const compactStep = 2 << 20

// present stands for the image in a result of compactable.
var present = Snapshot{Seq: math.MaxUint64}

// Thinned reports whether Compact may have work: snapshots have changed, or a compaction that was put off is due.
func (p *Store) Thinned() bool {
	_, due := p.due()
	return due || p.thinned.Load()
}

// compactable returns the snapshots that a compaction stores again, followed by the state that they then rest on. That
// is the oldest automatic one, since history frees itself, or else the present. It returns nil if now is no time for it.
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
			base = max(base, i+1) // or its layer would keep the log of layers from being trimmed
		}
	}
	if base == 0 {
		return nil
	}
	return append(slices.Clone(s.List), present)[:base+1]
}

// fetches reports whether a snapshot is arriving from another server.
func (s *snapshots) fetches() bool { return s.Incoming != nil && !s.Incoming.Local }

// Compact frees the contents of removed snapshots if that is worth it, and returns their size. It may take long. A
// snapshot that starts to arrive from another server interrupts it.
func (p *Store) Compact(ctx context.Context) (freed int64, err error) {
	var list []Snapshot
	p.change(func() {
		list = p.snapshots.compactable()
		p.thinned.Store(p.snapshots.fetches()) // the end of a fetch does not set it
	})
	var putOff *waste
	defer func() { p.putOff.Store(putOff) }()
	if list == nil || p.pinned.Load() || !p.mayWaste() {
		return 0, nil
	}
	d := p.o.Space.Disk()
	list, w, err := p.estimate(ctx, list, d)
	switch {
	case err != nil || len(list) < 2 || !w.gains(d, partsMost):
		return 0, err
	case !w.worthwhile(d, p.pauseIsOver()):
		putOff = &w
		return 0, nil
	case !w.fits(d):
		putOff = &w
		p.thinned.Store(true)
		return 0, ErrNoSpace
	}
	if err := p.storeAllAgain(ctx, list); err != nil {
		return 0, err
	}
	p.pausesUntil.Store(new(time.Now().Add(max(pauseLeast, time.Duration(w.needed>>20)*pausePerMiB))))
	return w.gain(), nil
}

// storeAllAgain stores the result of compactable again, newest first.
func (p *Store) storeAllAgain(ctx context.Context, list []Snapshot) error {
	p.compacting.Store(true)
	defer p.compacting.Store(false)
	for _, b := range slices.Backward(list[:len(list)-1]) {
		if err := p.storeAgain(ctx, b); err != nil {
			p.thinned.Store(true)
			return errors.Join(fmt.Errorf("compact snapshot %s: %w", b.Name, err), p.abandonLocal())
		}
	}
	return p.Sync()
}

// storeAgain makes b a new layer over the next snapshot, or over the present. The old contents stay until it is complete.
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
		if err == nil {
			a, err = p.Put(a, recs, next, delta.compared)
		}
		return cmp.Or(err, ctx.Err())
	}
	gate := p.o.Pacer.NewGate(pacer.Scrub)
	for done := false; !done && err == nil; done = a.Next >= b.Size {
		if p.spareSpace() < 0 { // clients need the space more than the time
			err = step()
		} else {
			err = gate.Do(ctx, compactStep, step)
		}
	}
	return err
}

// beginLocal starts an arrival of b from this server. there is false if b has been removed.
func (p *Store) beginLocal(b Snapshot) (a Incoming, there bool, err error) {
	p.changeLock <- struct{}{}
	defer p.leave()
	if p.snapshots.fetches() || p.closed {
		return a, false, ErrGone
	}
	i := slices.IndexFunc(p.snapshots.List, b.Same)
	if i < 0 {
		return a, false, nil
	}
	chain := p.snapshots.chain(p.snapshots.List[i].Layer)
	mayRestOn := func(o Snapshot) bool { return !o.Damaged && !skips(chain, o.Seq) }
	through := b.Seq // the layer also gets all blocks that were written since
	for _, l := range chain {
		through = max(through, l.Through)
	}
	saved := p.since // these blocks go into the layer, so they need not be saved again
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
	defer p.leave()
	if a := p.snapshots.Incoming; a == nil || !a.Local || p.closed {
		return nil
	}
	return p.abandon()
}
