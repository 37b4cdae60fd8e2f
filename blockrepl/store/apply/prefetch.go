package apply

import (
	"math"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume's loop, with the records that have just arrived, and the applier, with those that it takes.
// Does: asks for the old blocks that a snapshot must save, for the rest of each block that is written in part, and for
// their sums. The disk then works on all of them at once, and the applier finds them in memory. Goes to:
// image/prefetch.go.
//
// A goroutine runs only while arrived records need a block. The records of a redo, and those that have left the
// ring, are requested by the applier, one whole batch before it reads the first block.

const (
	// aheadRecords and aheadBytes bound how far prefetching runs ahead of the applier, so that the blocks are still in
	// memory when the applier needs them.
	aheadRecords = 1024
	aheadBytes   = 32 << 20
	// recordBytesMax bounds the request for one record. The kernel's own readahead serves the rest of a longer one.
	recordBytesMax = 4 << 20
	// sumLoadsMax bounds the reads of checksums that all volumes of a server have in flight, because each takes a
	// thread.
	sumLoadsMax = 64
)

// prefetcher asks the disk in advance for the image blocks that applying the next records will read.
type prefetcher struct {
	a       *Applier
	quit    chan struct{} // closed by stop
	workers sync.WaitGroup

	mu      sync.Mutex // never held while waiting
	next    record.Seq // the first record whose blocks were not requested
	arrived record.Seq // the last record that has arrived
	wanted  record.Seq // the last record that may need a block read
	running bool       // the goroutine of run is active
	stopped bool
}

// Arrived requests the blocks that the records will read when they are applied. The records must be in the ring, and
// need not be committed. Arrived does not wait for a disk.
func (a *Applier) Arrived(recs []*record.Record) {
	if len(recs) == 0 || a.img == nil {
		return
	}
	p := &a.prefetch
	var scratch [3]record.Extent
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, rec := range recs {
		p.arrived = rec.Seq
		if len(blocksReadBy(scratch[:0], rec, a.snapshotStore)) > 0 {
			p.wanted = rec.Seq
		}
	}
	p.wanted = min(p.wanted, p.arrived) // record numbers go back after the journal is truncated
	p.startLocked()
}

func (p *prefetcher) startLocked() {
	if p.wanted >= p.next && !p.running && !p.stopped {
		p.running = true
		p.workers.Go(p.run)
	}
}

// run prefetches the blocks for the records in the ring. It ends when no record within aheadRecords and aheadBytes
// needs one.
func (p *prefetcher) run() {
	for needed := p.takeArrived(); len(needed) > 0; needed = p.takeArrived() {
		p.request(needed)
	}
}

// takeArrived returns the next blocks to prefetch. If there are none, it clears p.running, and the goroutine must end.
// It finds the blocks under the lock, because the applier marks the blocks of a batch as saved before it reads them.
func (p *prefetcher) takeArrived() (needed []record.Extent) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.stopped && p.wanted >= p.next {
		from := p.a.Applied() + 1
		last := p.a.ring.within(from, min(p.wanted, from+aheadRecords-1), aheadBytes, recordBytesMax)
		for _, rec := range p.a.ring.Get(nil, max(from, p.next), last, aheadRecords, math.MaxInt64) {
			needed = blocksReadBy(needed, rec, p.a.snapshotStore)
			p.next = rec.Seq + 1
			rec.Release()
		}
	}
	p.running = len(needed) > 0
	return needed
}

// batch prefetches the blocks for those records of the applier's next batch that run has not handled yet.
func (p *prefetcher) batch(recs []*record.Record) {
	p.mu.Lock()
	first := recs[0].Seq
	last := recs[len(recs)-1].Seq
	requested := min(max(p.next, first), last+1) - first
	p.next = max(p.next, last+1)
	p.startLocked() // the applier has advanced, so prefetching may run further ahead
	p.mu.Unlock()
	var needed []record.Extent
	for _, rec := range recs[requested:] {
		needed = blocksReadBy(needed, rec, p.a.snapshotStore)
	}
	p.request(needed)
}

// again makes the prefetcher examine the records above seq anew, because a snapshot has changed which blocks they need,
// or the records were removed.
func (p *prefetcher) again(seq record.Seq) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.next = min(p.next, seq+1)
	p.wanted = p.arrived
}

func (p *prefetcher) request(needed []record.Extent) {
	for _, x := range needed {
		if hasSums := p.a.img.Prefetch(x); !hasSums {
			p.loadSums(x)
		}
	}
}

// blocksReadBy appends to dst the blocks that applying rec will read. snapshots may be nil.
func blocksReadBy(dst []record.Extent, rec *record.Record, snapshots *snapshot.Store) []record.Extent {
	if !rec.Kind.ChangesImage() {
		return dst
	}
	x := rec.Extent()
	front := record.Extent{Lo: x.Lo, Hi: min(x.Hi, x.Lo+recordBytesMax)}
	if snapshots != nil && snapshots.WillSave(front) {
		dst = append(dst, front)
		if front == x {
			return dst
		}
	}
	return image.PartlyChanged(dst, x)
}

// loadSums reads the checksums of x in the background. It first waits until the server has fewer than sumLoadsMax such
// reads in flight.
func (p *prefetcher) loadSums(x record.Extent) {
	slots := p.a.ring.Budget.sumLoads
	select {
	case slots <- struct{}{}:
	case <-p.quit:
		return
	}
	p.workers.Go(func() {
		p.a.img.LoadSums(x)
		<-slots
	})
}

// stop waits for the requests under way, and prevents further ones. The applier calls it as it ends.
func (p *prefetcher) stop() {
	p.mu.Lock()
	p.stopped = true
	p.mu.Unlock()
	close(p.quit)
	p.workers.Wait()
}
