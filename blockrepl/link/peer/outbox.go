package peer

import (
	"fmt"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volumes' loops, as control messages (Sends) and record cursors (Streams). Does: packs both
// into frames, control messages first, then one frame per volume in round-robin order; one writev per wakeup.
// Goes to: the network, without re-encoding the records.
//
// Back-pressure: a slow peer's cursors stay where they are, since their records
// wait in the ring or the journal and cost nothing. Control messages are bounded;
// beyond that the link is closed.

// outbox is a link's send queue.
type outbox struct {
	overflow func(reason string) // closes the link; not called under mu

	mu      sync.Mutex
	wake    sync.Cond
	closed  bool
	queue   []outgoing
	bytes   int64
	cursors map[Volume]*cursor
	ready   []*cursor // round-robin queue of the cursors with records to send
}

// outgoing is one control message.
type outgoing struct {
	tag   uint64
	msg   wire.Message
	bytes int64
}

// cursor tracks how far a volume's records have been sent to this peer.
type cursor struct {
	v       Volume
	epoch   record.Epoch
	next    record.Seq // the first record that has not been sent
	end     record.Seq
	rewinds int         // counts the calls of rewind
	ready   bool        // Invariant: true iff it is in outbox.ready
	delay   *time.Timer // ends a delay of the catch-up; nil if not waiting
}

func (o *outbox) init(overflow func(string)) {
	o.overflow = overflow
	o.wake.L = &o.mu
	o.cursors = map[Volume]*cursor{}
}

// control appends a message; it never waits.
func (o *outbox) control(tag uint64, msg wire.Message) {
	n := messageBytes(msg)
	o.mu.Lock()
	full := len(o.queue) >= controlMax || o.bytes+n > controlBytesMax
	if !full && !o.closed {
		o.queue = append(o.queue, outgoing{tag, msg, n})
		o.bytes += n
		o.wake.Signal()
	}
	o.mu.Unlock()
	if full {
		o.overflow(fmt.Sprintf("%d messages wait for the peer, which does not read them, so the link is closed", controlMax))
	}
}

// messageBytes estimates the size of a message.
func messageBytes(msg wire.Message) int64 {
	n := int64(256)
	switch m := msg.(type) {
	case *wire.Forward:
		n += recordBytes(m.Records)
	case *wire.Passed:
		n += recordBytes(m.Records)
	case *wire.Fetched:
		n += recordBytes(m.Records)
	case *wire.ExtentData:
		for i := range m.Chunks {
			n += int64(len(m.Chunks[i].Data)) + 64
		}
	case *wire.HashQuery:
		n += int64(8 * len(m.Hashes))
	case *wire.BlockQuery:
		n += int64(16*len(m.Extents) + 8*len(m.Hashes))
	case *wire.Ask:
		n += int64(len(m.Body))
	case *wire.Answer:
		n += int64(len(m.Body))
	}
	return n
}

func recordBytes(recs []*record.Record) (n int64) {
	for _, r := range recs {
		n += int64(len(r.Raw))
	}
	return n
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
			o.cursors[v] = c
		}
		c.next = st.From
		c.delay = nil
	}
	if c == nil || o.closed {
		return
	}
	c.epoch, c.end = st.Epoch, st.End
	o.queueLocked(c)
}

// queueLocked queues a cursor that has records to send and is not waiting.
func (o *outbox) queueLocked(c *cursor) {
	if c.ready || c.delay != nil || c.next > c.end || o.closed {
		return
	}
	c.ready = true
	o.ready = append(o.ready, c)
	o.wake.Signal()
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
		o.queueLocked(c)
	}
}

// queuedBytes returns the size of the control messages that wait.
func (o *outbox) queuedBytes() int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.bytes
}

// later pauses a cursor for d to pace a peer's catch-up, even if new records arrive. at is the copy that take returned;
// a cursor that has moved since is not paused.
func (o *outbox) later(c *cursor, at cursor, d time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if c.next != at.next || c.epoch != at.epoch {
		o.queueLocked(c)
		return
	}
	var delay *time.Timer
	delay = time.AfterFunc(d, func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		if c.delay == delay {
			c.delay = nil
			o.queueLocked(c)
		}
	})
	c.delay = delay
}

// restream resumes sending a volume's records, after records that were unavailable have arrived.
func (o *outbox) restream(v Volume) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if c := o.cursors[v]; c != nil {
		o.queueLocked(c)
	}
}

func (o *outbox) close() {
	o.mu.Lock()
	o.closed = true
	o.wake.Broadcast()
	o.mu.Unlock()
}

// take waits for something to send: control messages, and a copy of the cursor
// whose turn it is.
func (o *outbox) take(dst []outgoing) (queue []outgoing, c *cursor, at cursor, ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for !o.closed && len(o.queue) == 0 && len(o.ready) == 0 {
		o.wake.Wait()
	}
	if o.closed && len(o.queue) == 0 {
		return dst, nil, cursor{}, false
	}
	n := 0
	bytes := int64(0)
	for n < len(o.queue) && (n == 0 || bytes+o.queue[n].bytes <= 4*FrameBytes) {
		bytes += o.queue[n].bytes
		n++
	}
	dst = append(dst, o.queue[:n]...)
	o.bytes -= bytes
	rest := copy(o.queue, o.queue[n:])
	clear(o.queue[rest:])
	o.queue = o.queue[:rest]
	if len(o.ready) > 0 && !o.closed {
		c = o.ready[0]
		o.ready = o.ready[:copy(o.ready, o.ready[1:])]
		c.ready = false
		at = *c
	}
	return dst, c, at, true
}

// sent advances a cursor past the sent records, unless it has moved meanwhile, and requeues it if more
// remain.
func (o *outbox) sent(c *cursor, at cursor, next record.Seq) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if c.next == at.next && c.epoch == at.epoch && c.rewinds == at.rewinds {
		c.next = next
	}
	o.queueLocked(c)
}
