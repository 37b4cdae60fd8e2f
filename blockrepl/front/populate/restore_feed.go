package populate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/staging"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the replay of an archive. Does: gathers its changes into numbered batches, and sends each to all
// members that still have a draft, a few at a time. Goes to: restore_batch.go, and package staging on each member.

const (
	// batchBytes bounds the data of a batch. Each change counts as image.BlockBytes at least. A link pools
	// its buffer for writes of up to 4 MiB, and one batch fits in that.
	batchBytes = 2 << 20
	// batchesMax bounds the batches in flight; at it the replay waits.
	batchesMax = 12
	// compareMin is the length of the shortest write that is compared with the draft first.
	compareMin = 64 << 10
)

var errTooFew = errors.New("too few of the volume's servers answer")

// feed sends the content of one run. Its methods belong to the goroutine of the replay.
type feed struct {
	ctx  context.Context // of the run
	spec staging.Spec
	gate *pacer.Gate
	send func(ctx context.Context, to record.ServerID, batch []byte) error
	// enough reports whether these servers can found the volume.
	enough func(servers []record.ServerID) bool
	// holds reports whether the draft of self has p at off. It is nil unless all drafts began empty.
	holds func(p []byte, off int64) bool
	self  record.ServerID

	number   uint64
	open     []byte        // the changes of the next batch
	hull     record.Extent // covers them
	room     int64         // left in that batch; 0 if it is not begun
	limit    int64         // its room at the beginning
	inflight []sentBatch   // oldest first

	mu      sync.Mutex
	servers []record.ServerID // have applied every batch that has ended
	failure error             // of the first that has dropped out
}

type sentBatch struct {
	hull record.Extent
	done chan struct{}
}

// put implements content.copy's put.
func (f *feed) put(c image.Change) error {
	if c.Kind == record.KindWrite && f.isKnown(c) {
		return nil
	}
	return f.add(c)
}

// isKnown reports whether the drafts have a write already. A base holds most of the records that were written while it
// was made, and all of them are replayed.
func (f *feed) isKnown(c image.Change) (known bool) {
	if f.holds == nil || c.Len < compareMin {
		return false
	}
	x := record.Extent{Lo: c.Off, Hi: c.Off + c.Len}
	for len(f.inflight) > 0 && clock.IsClosed(f.inflight[0].done) {
		f.inflight = f.inflight[1:]
	}
	if f.hull.Overlaps(x) || slices.ContainsFunc(f.inflight, func(b sentBatch) bool { return b.hull.Overlaps(x) }) {
		return false
	}
	servers, _ := f.left()
	return slices.Contains(servers, f.self) && f.holds(c.Data, c.Off)
}

// add appends a change, in pieces if it must, and sends the batches that fill up.
func (f *feed) add(c image.Change) error {
	for c.Len > 0 {
		if f.room == 0 {
			f.limit = f.gate.Piece(batchBytes)
			f.room, f.open = f.limit, record.Uncleared(int(f.limit) + image.BlockBytes)[:0]
			f.hull = record.Extent{Lo: c.Off, Hi: c.Off}
		}
		piece := c
		if c.Kind == record.KindWrite {
			piece.Len = min(c.Len, f.room)
			piece.Data = c.Data[:piece.Len]
			c.Data = c.Data[piece.Len:]
		}
		c.Off += piece.Len
		c.Len -= piece.Len
		f.open = appendChange(f.open, piece)
		f.hull = record.Extent{Lo: min(f.hull.Lo, piece.Off), Hi: max(f.hull.Hi, c.Off)}
		blocks := max(1, (int64(len(piece.Data))+image.BlockBytes-1)/image.BlockBytes)
		f.room -= blocks * image.BlockBytes
		if f.room == 0 {
			if err := f.flush("", false); err != nil {
				return err
			}
		}
	}
	return nil
}

// flush sends the open batch, with a note that covers all changes so far.
func (f *feed) flush(note string, last bool) error {
	for len(f.inflight) >= batchesMax {
		f.awaitOldest()
	}
	servers, err := f.left()
	if err != nil {
		return err
	}
	endStep, err := f.gate.Step(f.ctx, f.limit-f.room)
	if err != nil {
		return err
	}
	batch := endBatch(f.open, &staging.Batch{Key: f.spec.Key, Volume: f.spec.Volume, Number: f.number, Note: note, Last: last})
	sent := sentBatch{f.hull, make(chan struct{})}
	f.inflight = append(f.inflight, sent)
	f.number++
	f.open = nil
	f.hull = record.Extent{}
	f.room = 0
	f.limit = 0
	go func() { // wait awaits it
		defer close(sent.done)
		defer endStep()
		var all sync.WaitGroup
		for _, id := range servers {
			all.Go(func() { f.note(id, f.send(f.ctx, id, batch)) })
		}
		all.Wait()
	}()
	return nil
}

// note drops a server that has missed a batch.
func (f *feed) note(id record.ServerID, err error) {
	if err == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.servers = slices.DeleteFunc(slices.Clone(f.servers), func(o record.ServerID) bool { return o == id })
	f.failure = cmp.Or(f.failure, fmt.Errorf("server %s: %w", id, err))
}

// left returns the servers that have missed nothing so far, and an error if they are too few.
func (f *feed) left() ([]record.ServerID, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.enough(f.servers) {
		return nil, cmp.Or(f.ctx.Err(), f.failure, errTooFew)
	}
	return f.servers, nil
}

// awaitOldest returns at the latest when the calls time out.
func (f *feed) awaitOldest() {
	<-f.inflight[0].done
	f.inflight = f.inflight[1:]
}

// wait waits for all batches, and then is like left.
func (f *feed) wait() ([]record.ServerID, error) {
	for len(f.inflight) > 0 {
		f.awaitOldest()
	}
	return f.left()
}
