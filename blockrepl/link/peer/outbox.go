package peer

import (
	"fmt"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/window"
	"github.com/blockrepl/blockrepl/journal/record"
)

// outbox is a link's send queue. It has three kinds of things to send:
//
//	control messages   go first, in their order, and wait for no data
//	cursors            point at a volume's records in its ring or journal, so a slow peer costs no memory (cursor.go)
//	flows              queue a volume's other data: forwarded writes, detours and copies (flow.go)
//
// Cursors and flows are the sources. Those with something to send give the writer one frame each, in turn.
type outbox struct {
	overflow func(reason string) // closes the link; not called under mu

	mu      sync.Mutex
	wake    sync.Cond
	closed  bool
	queue   []outgoing // the control messages
	count   int        // of the messages in queue and in all flows
	bytes   int64      // their size, without the forwarded writes, which their clients bound
	cursors map[Volume]*cursor
	flows   map[flowKey]*flow
	ready   []source
	// parked holds the sources that wait for their turn in the link's window, or for the last piece of their frame. They give
	// no further frame meanwhile, which keeps their order.
	parked map[source]struct{}
}

// source is a *cursor or a *flow. Its methods are called under outbox.mu.
type source interface {
	state() *sourceState
	hasData() bool
	// queued returns the notice that tells the peer of the data, or nil if the peer needs none.
	queued() *wire.Queued
}

type sourceState struct {
	sender window.Sender
	ready  bool // Invariant: true iff the source is in outbox.ready
}

func (s *sourceState) state() *sourceState { return s }

// outgoing is one message.
type outgoing struct {
	tag   uint64
	msg   wire.Message
	bytes int64
}

func (o *outbox) init(overflow func(string)) {
	o.overflow = overflow
	o.wake.L = &o.mu
	o.cursors = map[Volume]*cursor{}
	o.flows = map[flowKey]*flow{}
	o.parked = map[source]struct{}{}
}

// add queues a message in the flow of that kind, or as a control message. It never waits.
func (o *outbox) add(tag uint64, msg wire.Message, kind flowKind) {
	m := outgoing{tag, msg, messageBytes(msg)}
	o.mu.Lock()
	if kind == noFlow && staysBehindForwards(msg) && o.isBusyLocked(flowKey{tag, forwardFlow}) {
		kind = forwardFlow
		o.dropVoidLocked(tag, msg)
	}
	full := o.count >= messagesMax || o.bytes+kind.bounded(m.bytes) > messageBytesMax
	if !full && !o.closed {
		o.count++
		o.bytes += kind.bounded(m.bytes)
		o.pushLocked(m, kind)
	}
	o.mu.Unlock()
	if full {
		o.overflow(fmt.Sprintf("%d messages or %d MiB wait for the peer, which does not read them, so the link is closed", messagesMax, messageBytesMax>>20))
	}
}

func (o *outbox) pushLocked(m outgoing, kind flowKind) {
	if kind == noFlow {
		o.queue = append(o.queue, m)
		o.wake.Signal()
		return
	}
	f := o.flowLocked(flowKey{m.tag, kind})
	f.queue = append(f.queue, m)
	o.readyLocked(f)
}

// messageBytes estimates the size of a message.
func messageBytes(msg wire.Message) int64 {
	n := int64(256)
	switch m := msg.(type) {
	case *wire.Append:
		n += recordBytes(m.Records)
	case *wire.PassOn:
		n += recordBytes(m.Records)
	case *wire.Packed:
		n += int64(len(m.Data))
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

// readyLocked lines a source up for the writer, if it has data and is not parked.
func (o *outbox) readyLocked(s source) {
	if s.state().ready || !s.hasData() || o.isParkedLocked(s) || o.closed {
		return
	}
	s.state().ready = true
	o.ready = append(o.ready, s)
	o.wake.Signal()
}

func (o *outbox) isParkedLocked(s source) bool {
	_, parked := o.parked[s]
	return parked
}

// park keeps a source from the writer until resume.
func (o *outbox) park(s source) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.parked[s] = struct{}{}
}

func (o *outbox) resume(s source) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.parked, s)
	o.readyLocked(s)
}

// queuedBytes returns the size of the messages that wait.
func (o *outbox) queuedBytes() int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.bytes
}

// close drops the data that waits. The writer still gets the control messages, so that the peer learns why the link ends.
func (o *outbox) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, f := range o.flows {
		for _, m := range f.queue {
			if _, last := m.msg.(*wire.Leaving); last {
				o.queue = append(o.queue, m)
			}
		}
		f.queue = nil
	}
	o.closed = true
	o.wake.Broadcast()
}

// work is what the writer takes from the outbox at one moment. Taking both at once keeps data from overtaking a control
// message.
type work struct {
	control []outgoing
	source  source   // whose turn it is, or nil
	at      position // of a cursor
	closed  bool
}

// take fills w with all control messages and the next source. If wait is set, it first waits until there is either.
func (o *outbox) take(w *work, wait bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for wait && !o.closed && len(o.queue) == 0 && len(o.ready) == 0 {
		o.wake.Wait()
	}
	clear(w.control)
	w.control, o.queue = o.queue, w.control[:0]
	for _, m := range w.control {
		o.count--
		o.bytes -= m.bytes
	}
	w.source, w.closed = nil, o.closed
	for w.source == nil && len(o.ready) > 0 && !o.closed {
		s := o.ready[0]
		o.ready = o.ready[:copy(o.ready, o.ready[1:])]
		s.state().ready = false
		if s.hasData() && !o.isParkedLocked(s) {
			w.source = s
		}
	}
	if c, ok := w.source.(*cursor); ok {
		w.at = c.position
	}
}
