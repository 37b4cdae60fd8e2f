package restorer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/staging"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the replay of an archive. Does: gathers its changes into numbered batches, and sends each batch to all
// members that still have a staging image, a few batches at a time. Goes to: restore_batch.go, and package staging on
// each member.

const (
	// batchBytes bounds the data of a batch. Each change counts as image.BlockBytes at least. A link pools
	// its buffer for writes of up to 4 MiB, and one batch fits in that.
	batchBytes = 2 << 20
	// batchesMax bounds the batches in flight. At that bound the replay of the archive waits.
	batchesMax = 12
	// compareMin is the length from which a write is first compared with the staging image, and skipped if the image
	// has the same data.
	compareMin = 64 << 10
)

var errTooFew = errors.New("too few of the volume's servers answer for the restore to continue; start the others")

// feed sends the content of one restore to the staging images on the members. Only the goroutine that replays the
// archive may call its methods.
type feed struct {
	ctx  context.Context // the restore's context
	spec staging.Spec
	gate *pacer.Gate
	send func(ctx context.Context, to record.ServerID, batch []byte) error
	// detour returns those of servers that have got the batch from each other.
	detour func(servers []record.ServerID, number uint64, batch []byte) []record.ServerID
	// enough reports whether staging images on these servers suffice to create the volume.
	enough func(servers []record.ServerID) bool
	// holds reports whether this server's staging image already has the data p at off. It is nil unless all staging
	// images began empty.
	holds func(p []byte, off int64) bool
	self  record.ServerID
	// linkWait returns how long bytes wait for the busiest link to one of servers.
	linkWait func() time.Duration

	number   uint64
	open     []byte        // the encoded changes of the next batch
	covered  record.Extent // the smallest range that covers the changes in open
	room     int64         // bytes left in the next batch; 0 if it is not begun
	limit    int64         // the capacity of the next batch, in bytes
	inflight []sentBatch   // oldest first

	mu      sync.Mutex
	servers []record.ServerID // the servers that have applied every batch whose calls have returned
	failure error             // the error of the first server that has dropped out
}

type sentBatch struct {
	covered record.Extent
	done    chan struct{}
}

// put adds a change to the next batch, unless the staging images already have its data. It serves as the argument put
// of populate.Source.Copy.
func (f *feed) put(c image.Change) error {
	if c.Kind == record.KindWrite && f.isKnown(c) {
		return nil
	}
	return f.add(c)
}

// isKnown reports whether the staging images already have the data of write c. That is common, because a base (full
// backup) contains most of the records that were written while it was made, and yet all those records are replayed.
func (f *feed) isKnown(c image.Change) (known bool) {
	if f.holds == nil || c.Len < compareMin {
		return false
	}
	x := record.Extent{Lo: c.Off, Hi: c.Off + c.Len}
	for len(f.inflight) > 0 && clock.IsClosed(f.inflight[0].done) {
		f.inflight = f.inflight[1:]
	}
	if f.covered.Overlaps(x) || slices.ContainsFunc(f.inflight, func(b sentBatch) bool { return b.covered.Overlaps(x) }) {
		return false
	}
	servers, _ := f.left()
	return slices.Contains(servers, f.self) && f.holds(c.Data, c.Off)
}

// add appends a change to the next batch, and sends each batch that fills up. It splits a write that does not fit.
func (f *feed) add(c image.Change) error {
	for c.Len > 0 {
		if f.room == 0 {
			f.limit = f.gate.Piece(batchBytes)
			f.room, f.open = f.limit, record.Uncleared(int(f.limit) + image.BlockBytes)[:0]
			f.covered = record.Extent{Lo: c.Off, Hi: c.Off}
		}
		piece := c
		if c.Kind == record.KindWrite {
			piece.Len = min(c.Len, f.room)
			piece.Data = c.Data[:piece.Len]
			c.Data = c.Data[piece.Len:]
		}
		c.Off += piece.Len
		c.Len -= piece.Len
		f.open = appendChange(f.open, piece, f.linkWait())
		f.covered = record.Extent{Lo: min(f.covered.Lo, piece.Off), Hi: max(f.covered.Hi, c.Off)}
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

// flush sends the current batch to the remaining servers. note describes the restore's progress after all changes so
// far, and last marks the final batch.
func (f *feed) flush(note string, last bool) error {
	// Few batches go at first, because they are neither compressed nor passed on until a link has shown a queue.
	for len(f.inflight) >= min(2+int(f.number/2), batchesMax) {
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
	sent := sentBatch{f.covered, make(chan struct{})}
	f.inflight = append(f.inflight, sent)
	number := f.number
	f.number++
	f.open = nil
	f.covered = record.Extent{}
	f.room = 0
	f.limit = 0
	go func() { // feed.wait waits for this goroutine
		defer close(sent.done)
		defer endStep()
		var all sync.WaitGroup
		for _, id := range roster.Without(servers, f.detour(servers, number, batch)...) {
			all.Go(func() { f.note(id, f.send(f.ctx, id, batch)) })
		}
		all.Wait()
	}()
	return nil
}

// note drops server id from the restore if err is not nil, because that server has then missed a batch.
func (f *feed) note(id record.ServerID, err error) {
	if err == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.servers = slices.DeleteFunc(slices.Clone(f.servers), func(o record.ServerID) bool { return o == id })
	f.failure = cmp.Or(f.failure, fmt.Errorf("server %s: %w", id, err))
}

// left returns the servers that have missed no batch so far, or an error if they are too few to create the volume.
func (f *feed) left() ([]record.ServerID, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.enough(f.servers) {
		return nil, cmp.Or(f.ctx.Err(), f.failure, errTooFew)
	}
	return f.servers, nil
}

// awaitOldest waits for the oldest batch in flight. It returns at the latest when that batch's calls time out.
func (f *feed) awaitOldest() {
	<-f.inflight[0].done
	f.inflight = f.inflight[1:]
}

// wait waits for all batches in flight. It returns the servers that have missed no batch, or an error if they are too
// few.
func (f *feed) wait() ([]record.ServerID, error) {
	for len(f.inflight) > 0 {
		f.awaitOldest()
	}
	return f.left()
}
