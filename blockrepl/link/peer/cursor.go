package peer

import (
	"cmp"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// cursor tracks how far a volume's records have been sent to this peer.
type cursor struct {
	sourceState
	position
	v     Volume
	delay *time.Timer // ends a delay of the catch-up; nil if not waiting
	// inPieces is the first record of the frame whose last piece is not sent yet, or 0.
	inPieces record.Seq

	// Owned by the writer.
	turn       int64 // the bytes for which it has asked the window; 0: it has not asked
	recordSize int64 // the mean of its last frame, in bytes; 0: it has sent none
}

// position is the part of a cursor that the writer works with, outside the lock.
type position struct {
	epoch   record.Epoch
	next    record.Seq // the first record that is in no frame yet
	end     record.Seq
	rewinds int // counts the calls of rewind
}

func (c *cursor) hasData() bool { return c.next <= c.end && c.delay == nil }

// nextFrameBytes estimates the size of the frame at a position, so that a quiet volume asks for a small turn.
func (c *cursor) nextFrameBytes(at position) int64 {
	records := int64(min(at.end-at.next+1, FrameRecords))
	return min(records*cmp.Or(c.recordSize, FrameBytes), FrameBytes)
}

func (c *cursor) queued() *wire.Queued {
	return &wire.Queued{Data: wire.DataStream, Next: min(cmp.Or(c.inPieces, c.next), c.next)}
}

// stream sets the range of a volume's records to send. If st.From is 0, it keeps the position and only updates the end
// and the epoch.
func (o *outbox) stream(v Volume, st *replica.Stream) {
	o.mu.Lock()
	defer o.mu.Unlock()
	c := o.cursors[v]
	if st.From != 0 {
		if c == nil {
			c = &cursor{v: v}
			c.sender.Tag, c.sender.Wake = v.Tag(), func() { o.resume(c) }
			o.cursors[v] = c
		}
		c.next = st.From
		c.delay = nil
	}
	if c == nil {
		return
	}
	c.epoch, c.end = st.Epoch, st.End
	o.readyLocked(c)
}

// unstream stops sending a volume's records, before their numbers are reused for other records.
func (o *outbox) unstream(v Volume) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if c := o.cursors[v]; c != nil {
		c.end = 0
		delete(o.cursors, v)
	}
}

// rewind makes a volume's cursor send an epoch's records again, beginning with from.
func (o *outbox) rewind(v Volume, epoch record.Epoch, from record.Seq) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if c := o.cursors[v]; c != nil && c.epoch == epoch {
		c.next = min(c.next, from)
		c.rewinds++
		o.readyLocked(c)
	}
}

// later pauses a cursor for d to pace a peer's catch-up, even if new records arrive. at is the position that take
// returned; a cursor that has moved since is not paused.
func (o *outbox) later(c *cursor, at position, d time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if c.next != at.next || c.epoch != at.epoch {
		o.readyLocked(c)
		return
	}
	var delay *time.Timer
	delay = time.AfterFunc(d, func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		if c.delay == delay {
			c.delay = nil
			o.readyLocked(c)
		}
	})
	c.delay = delay
}

// restream resumes sending a volume's records, after records that were unavailable have arrived.
func (o *outbox) restream(v Volume) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if c := o.cursors[v]; c != nil {
		o.readyLocked(c)
	}
}

// advance moves a cursor past the records of a frame, unless it has moved meanwhile. The cursor is parked until that frame
// has ended.
func (o *outbox) advance(c *cursor, at position, next record.Seq) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if c.next == at.next && c.epoch == at.epoch && c.rewinds == at.rewinds {
		c.next = next
	}
	c.inPieces = at.next
	o.parked[c] = struct{}{}
}
