package past

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a timer, after bookmarks have gone. Does: frees the old contents that only a removed bookmark needed,
// when an older one keeps the log from being trimmed. It stores the older bookmarks again as layers, as if they came
// from another server. Goes to: arrival.go.
//
// Without it, one old bookmark would retain the contents of every hourly or automatic bookmark taken since.

const (
	// compactStep is the content of one step, in bytes.
	compactStep = 2 << 20
	// compactYield is how many times longer a compaction pauses than it works, while clients write.
	compactYield = 3
)

// Thinned reports whether bookmarks have changed since the last Compact.
func (p *Past) Thinned() bool { return p.thinned.Load() }

// compactable returns the bookmarks that a compaction stores again, followed by the one that they then rest on. That
// is the oldest automatic one, since history frees itself, or else the newest. It returns nil if now is no time for it.
func (s *bookmarks) compactable() []Bookmark {
	_, goes := s.back()
	if goes || len(s.List) < 2 || s.Arrival != nil && !s.Arrival.Local || slices.ContainsFunc(s.List, func(b Bookmark) bool { return b.Damaged }) {
		return nil
	}
	base := slices.IndexFunc(s.List, Bookmark.Automatic)
	if base < 0 {
		base = len(s.List) - 1
	}
	for i, b := range s.List {
		if b.Layer != 0 {
			base = max(base, i+1) // or its layer would keep the log of layers from being trimmed
		}
	}
	if base == 0 || base == len(s.List) {
		return nil
	}
	return slices.Clone(s.List[:base+1])
}

// worthCompacting reports whether copying the needed bytes is worth freeing the rest of the stored ones. With little
// space left, a smaller gain is.
func worthCompacting(stored, needed, least int64, short bool) bool {
	if short {
		return stored-needed > max(needed/8, least/4)
	}
	return stored-needed > max(needed, least)
}

// Compact frees the contents of removed bookmarks if that is worth it, and returns their size. It may take long. A
// bookmark that starts to arrive from another server interrupts it.
func (p *Past) Compact(ctx context.Context) (freed int64, err error) {
	p.thinned.Store(false)
	var list []Bookmark
	p.change(func() { list = p.bookmarks.compactable() })
	if list == nil || p.pinned.Load() {
		return 0, nil
	}
	d, log := p.o.Space.Disk(), p.log.Load()
	stored, err := log.BytesThrough(list[len(list)-1].After)
	stored += p.Bytes() - log.Bytes()
	worth := func(needed int64) bool { return worthCompacting(stored, needed, d.Reserve/4, d.Free < d.Ample()) }
	needed := int64(0)
	for i := 0; i+1 < len(list) && err == nil && worth(needed); i++ {
		var delta *Delta
		if delta, err = p.localDelta(list[i], list[i+1].Seq); err == nil {
			needed += delta.Bytes
			delta.Close()
			err = ctx.Err()
		}
	}
	if err != nil || !worth(needed) {
		return 0, err
	}
	if needed > p.compactSpace() {
		p.thinned.Store(true)
		return 0, ErrNoSpace
	}
	if err := p.storeAllAgain(ctx, list); err != nil {
		return 0, err
	}
	return stored - needed, nil
}

// compactSpace returns how many bytes a compaction may write. It does not make space scarce, which would cost named
// bookmarks. Once space is scarce it may use all but the reserve, or removing a bookmark could never end that.
func (p *Past) compactSpace() int64 {
	d := p.o.Space.Disk()
	if d.Free < d.Scarce() {
		return d.Free - d.Reserve
	}
	return d.Free - d.Scarce()
}

// storeAllAgain stores the result of compactable again, newest first.
func (p *Past) storeAllAgain(ctx context.Context, list []Bookmark) error {
	p.compacting.Store(true)
	defer p.compacting.Store(false)
	for _, b := range slices.Backward(list[:len(list)-1]) {
		if err := p.storeAgain(ctx, b); err != nil {
			p.thinned.Store(true)
			return errors.Join(fmt.Errorf("compact bookmark %s: %w", b.Name, err), p.abandonLocal())
		}
	}
	return p.Sync()
}

// storeAgain makes b a new layer over the next bookmark. The old contents stay until it is complete.
func (p *Past) storeAgain(ctx context.Context, b Bookmark) error {
	a, there, err := p.beginLocal(b)
	if err != nil || !there {
		return err
	}
	delta, err := p.localDelta(b, a.Through)
	if err != nil {
		return err
	}
	defer delta.Close()
	for done := false; !done; done = a.Next >= b.Size {
		began := time.Now()
		var recs []*record.Record
		var next int64
		if recs, next, err = delta.Read(a.Next, compactStep); err != nil {
			return err
		}
		if a, err = p.Put(a, recs, next, delta.compared); err != nil {
			return err
		}
		pause := time.Duration(0)
		if p.o.Busy() && p.spareSpace() >= 0 {
			pause = compactYield * time.Since(began)
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// beginLocal starts an arrival of b from this server. there is false if b has been removed.
func (p *Past) beginLocal(b Bookmark) (a Arrival, there bool, err error) {
	p.turn <- struct{}{}
	defer p.leave()
	if now := p.bookmarks.Arrival; now != nil && !now.Local || p.closed {
		return a, false, ErrGone
	}
	i := slices.IndexFunc(p.bookmarks.List, b.Same)
	if i < 0 || i == len(p.bookmarks.List)-1 {
		return a, false, nil
	}
	chain := p.bookmarks.chain(p.bookmarks.List[i].Layer)
	mayRestOn := func(o Bookmark) bool { return !o.Damaged && !skips(chain, o.Seq) }
	a, err = p.begin(b, mayRestOn, func() (record.Seq, bool) { return 0, false })
	if a.Local = true; err == nil {
		p.change(func() { p.bookmarks.Arrival.Local = true })
	}
	return a, true, err
}

func (p *Past) abandonLocal() error {
	p.turn <- struct{}{}
	defer p.leave()
	if a := p.bookmarks.Arrival; a == nil || !a.Local || p.closed {
		return nil
	}
	return p.abandon()
}
