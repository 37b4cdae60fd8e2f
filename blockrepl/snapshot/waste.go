package snapshot

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
)

// Comes from: Compact. Does: estimates what a compaction would copy and free, and decides whether the gain is worth the
// copying. Goes to: Compact.

const (
	// pauseLeast and pausePerMiB set the pause after a compaction: its minimum, and its length per MiB copied. During
	// the pause, only a large gain or a lack of space starts another compaction.
	pauseLeast  = 10 * time.Second
	pausePerMiB = time.Second
	// layerBytes is about the size of an empty layer.
	layerBytes = 256
)

// waste is the estimate for one compaction, in bytes.
type waste struct {
	stored int64 // the space that the snapshots take now
	needed int64 // the space that they take afterwards, if all contents compress equally well
	most   int64 // an upper bound on the space that they take afterwards
}

func (w waste) plus(o waste) waste {
	return waste{w.stored + o.stored, w.needed + o.needed, w.most + o.most}
}

func (w waste) gain() int64 { return w.stored - w.needed }

// gains reports whether the compaction frees more than 1/parts of the bytes that it copies, and more than a negligible
// amount.
func (w waste) gains(d reclaim.Disk, parts int64) bool {
	return w.gain() > max(w.needed/parts, d.Reserve/64, blockBytes)
}

// partsMost limits the cost of a compaction: it never copies more than partsMost times the bytes that it frees. It is
// the largest argument of gains.
const partsMost = 8

// worthwhile reports whether to compact now. A compaction that copies more than it frees is accepted only if space is
// short, or if the pause after the last compaction is over and the copy displaces no history.
func (w waste) worthwhile(d reclaim.Disk, pauseIsOver bool) bool {
	switch {
	case d.Free < d.Ample():
		return w.gains(d, partsMost)
	case pauseIsOver && w.most <= d.Free-d.Ample():
		return w.gains(d, partsMost/2)
	}
	return w.gains(d, 1)
}

// fits reports whether the disk has space for the compaction's copy. If space is scarce, the likely size of the copy
// must fit; otherwise its upper bound must.
func (w waste) fits(d reclaim.Disk) bool {
	if d.Free < d.Scarce() {
		return w.needed <= compactSpace(d)
	}
	return w.most <= compactSpace(d)
}

// compactSpace returns how many bytes a compaction may write. A compaction must not make space scarce, because removed
// volumes would then be deleted. If space is scarce already, it may use all but the reserve, because otherwise
// removing a snapshot could never end the shortage.
func compactSpace(d reclaim.Disk) int64 {
	if d.Free < d.Scarce() {
		return d.Free - d.Reserve
	}
	return d.Free - d.Scarce()
}

// estimate returns how much a compaction of list, a result of compactable, would copy and free. It leaves out the
// newest snapshot if copying that one gains too little or does not fit, and returns the list that remains. It stops
// early if no compaction can be worthwhile.
func (p *Store) estimate(ctx context.Context, list []Snapshot, d reclaim.Disk) (_ []Snapshot, w waste, err error) {
	defer p.PinLogs()()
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
	if list[last].Layer != 0 { // w.stored includes the newest snapshot's layers already, through fetchedBytes, so do not count them twice.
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

// pauseIsOver reports whether the pause after the last compaction has ended.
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
	d := p.space.Load().Disk()
	return *w, w.worthwhile(d, p.pauseIsOver()) && w.fits(d)
}
