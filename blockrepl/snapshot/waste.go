package snapshot

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
)

// Comes from: Compact. Does: estimates what a compaction would copy and free, and decides whether that is worth it.
// Goes to: Compact, and package reclaim, which drops no named snapshot while such space is on its way.

const (
	// pauseLeast and pausePerMiB set the rest after a compaction, during which only a large gain starts another.
	pauseLeast  = 10 * time.Second
	pausePerMiB = time.Second
	// layerBytes is about the size of an empty layer.
	layerBytes = 256
)

// waste is the estimate for one compaction, in bytes.
type waste struct {
	stored int64 // by the snapshots now
	needed int64 // by them afterwards, if all their contents compress equally well
	most   int64 // bounds the true value of needed
}

func (w waste) plus(o waste) waste {
	return waste{w.stored + o.stored, w.needed + o.needed, w.most + o.most}
}

func (w waste) gain() int64 { return w.stored - w.needed }

// gains reports whether the compaction frees more than one part of what it copies, and more than a trifle.
func (w waste) gains(d reclaim.Disk, parts int64) bool {
	return w.gain() > max(w.needed/parts, d.Reserve/64, blockBytes)
}

// partsMost is the largest argument of gains: a compaction never copies more than that many times its gain.
const partsMost = 8

// worthwhile reports whether to compact now. A gain that is smaller than the copy is taken if space is short, or if
// the volume has rested and the copy costs no history.
func (w waste) worthwhile(d reclaim.Disk, pauseIsOver bool) bool {
	switch {
	case d.Free < d.Ample():
		return w.gains(d, partsMost)
	case pauseIsOver && w.most <= d.Free-d.Ample():
		return w.gains(d, partsMost/2)
	}
	return w.gains(d, 1)
}

// fits reports whether the disk has the space for the copy. On a scarce one, a good chance is enough.
func (w waste) fits(d reclaim.Disk) bool {
	if d.Free < d.Scarce() {
		return w.needed <= compactSpace(d)
	}
	return w.most <= compactSpace(d)
}

// compactSpace returns how many bytes a compaction may write. It does not make space scarce, which would cost named
// snapshots. Once space is scarce it may use all but the reserve, or removing a snapshot could never end that.
func compactSpace(d reclaim.Disk) int64 {
	if d.Free < d.Scarce() {
		return d.Free - d.Reserve
	}
	return d.Free - d.Scarce()
}

// estimate measures a result of compactable. It leaves the newest snapshot as it is if copying that one gains too little
// or does not fit, and returns the list that remains. It stops early if no compaction can be worthwhile.
func (p *Store) estimate(ctx context.Context, list []Snapshot, d reclaim.Disk) (_ []Snapshot, w waste, err error) {
	log := p.log.Load()
	last := len(list) - 1
	var newest waste
	if list[last] == present {
		last--
		if newest, err = p.wasteOf(list[last], present); err != nil {
			return nil, w, err
		}
	}
	if w.stored, err = log.BytesThrough(max(list[last].After, log.First()-1)); err != nil {
		return nil, w, err
	}
	w.stored += p.fetchedBytes()
	if list[last].Layer != 0 { // fetchedBytes has counted its layers
		newest.stored = log.Bytes() + p.fetchedBytes() - w.stored
	}
	for i := 0; i < last && (w.gains(d, partsMost) || w.plus(newest).gains(d, partsMost)); i++ {
		one, err := p.wasteOf(list[i], list[i+1])
		if err != nil || ctx.Err() != nil {
			return nil, waste{}, cmp.Or(err, ctx.Err())
		}
		w.needed += one.needed
		w.most += one.most
	}
	all := w.plus(newest)
	if list[last].Layer != 0 || newest.gains(d, partsMost) && all.gains(d, partsMost) && (all.fits(d) || !w.gains(d, partsMost)) {
		return list, all, nil
	}
	return slices.Clip(list[:last+1]), w, nil
}

func (p *Store) fetchedBytes() int64 {
	if log := p.fetched.Load(); log != nil {
		return log.Bytes()
	}
	return 0
}

// pauseIsOver reports whether the last compaction was long enough ago.
func (p *Store) pauseIsOver() bool {
	until := p.pausesUntil.Load()
	return until == nil || !time.Now().Before(*until)
}

// due returns the estimate of a compaction that was put off, and whether it can run now.
func (p *Store) due() (waste, bool) {
	w := p.putOff.Load()
	if w == nil {
		return waste{}, false
	}
	d := p.o.Space.Disk()
	return *w, w.worthwhile(d, p.pauseIsOver()) && w.fits(d)
}
