package peer

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/window"
)

// flow queues one volume's messages of one kind that carry data. They keep their order, and wait for their turns in the
// link's window.
type flow struct {
	sourceState
	kind  flowKind
	queue []outgoing
	// inPieces is the message whose last piece is not sent yet, or nil.
	inPieces wire.Message
	booked   bool // the first message has been booked with Config.CopyDelay; owned by the writer
}

type flowKey struct {
	tag  uint64
	kind flowKind
}

type flowKind uint8

const (
	noFlow      flowKind = iota // a control message
	forwardFlow                 // the writes of a slave's clients
	passedFlow                  // the records that a relay passes on
	copyFlow                    // the data of background copies
	replyFlow                   // other long replies, for which somebody waits
)

// flowOf returns the flow in which a message travels.
func flowOf(msg wire.Message) flowKind {
	switch m := msg.(type) {
	case *wire.Forward:
		return forwardFlow
	case *wire.Passed:
		return passedFlow
	case *wire.ExtentData:
		return copyFlow
	case *wire.Fetched:
		return replyFlow
	case *wire.Answer:
		if len(m.Body) > controlAnswerMax {
			return replyFlow
		}
	}
	return noFlow
}

// bounded returns how many of a message's n bytes count towards messageBytesMax.
func (k flowKind) bounded(n int64) int64 {
	if k == forwardFlow {
		return 0
	}
	return n
}

// staysBehindForwards reports whether a control message must not overtake the volume's forwarded writes. These can make the
// master join the slave anew, after which it would take an earlier Forward for a new one (rule M8). Zeroes belongs to
// the Forward after it.
func staysBehindForwards(msg wire.Message) bool {
	switch m := msg.(type) {
	case *wire.StatusMessage, *wire.Promise, *wire.Leaving, *wire.Zeroes:
		return true
	case *wire.Joined:
		return !m.OK || m.Resync
	}
	return false
}

// voids reports whether a control message ends the slave's part in the epoch of a Forward. The master need not get that
// Forward then, because the next Join settles it (rule M8).
func voids(msg wire.Message, f *wire.Forward) bool {
	switch m := msg.(type) {
	case *wire.Leaving:
		return true
	case *wire.Promise:
		return m.OK && f.Epoch.Less(m.Epoch)
	}
	return false
}

// dropVoidLocked drops the volume's queued Forwards that msg voids, so that msg does not wait for them.
func (o *outbox) dropVoidLocked(tag uint64, msg wire.Message) {
	f := o.flows[flowKey{tag, forwardFlow}]
	o.count -= len(f.queue)
	f.queue = slices.DeleteFunc(f.queue, func(m outgoing) bool {
		forward, ok := m.msg.(*wire.Forward)
		return ok && voids(msg, forward)
	})
	o.count += len(f.queue)
}

func (f *flow) hasData() bool { return len(f.queue) > 0 }

func (f *flow) queued() *wire.Queued {
	first := f.inPieces
	if first == nil && f.hasData() {
		first = f.queue[0].msg
	}
	switch {
	case first == nil, f.kind == forwardFlow: // a master does not wait for forwarded writes
		return nil
	case f.kind == passedFlow:
		return &wire.Queued{Data: wire.DataPassed, Next: first.(*wire.Passed).Records[0].Seq}
	}
	return &wire.Queued{Data: wire.DataCopy}
}

func (o *outbox) flowLocked(key flowKey) *flow {
	f := o.flows[key]
	if f == nil {
		f = &flow{kind: key.kind}
		f.sender.Tag, f.sender.Wake = key.tag, func() { o.resume(f) }
		o.flows[key] = f
	}
	return f
}

// isBusyLocked reports whether a flow has a message that is not sent to its end.
func (o *outbox) isBusyLocked(key flowKey) bool {
	f := o.flows[key]
	return f != nil && (f.hasData() || f.inPieces != nil)
}

// sizes returns the bytes of a flow's first message, and those of the messages that fit into its next turn. Both are 0 if
// the link has just been closed.
func (o *outbox) sizes(f *flow) (first, turn int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i, m := range f.queue {
		if i == 0 {
			first = m.bytes
		} else if turn+m.bytes > window.TurnBytes {
			break
		}
		turn += m.bytes
	}
	return first, turn
}

// pop removes a flow's first message, if the link is still open. The flow is parked until that frame has ended.
func (o *outbox) pop(f *flow) (m outgoing, ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !f.hasData() {
		return m, false
	}
	m, f.queue[0] = f.queue[0], outgoing{}
	f.queue = f.queue[1:]
	o.count--
	o.bytes -= f.kind.bounded(m.bytes)
	f.inPieces = m.msg
	o.parked[f] = struct{}{}
	return m, true
}

// frameEnded lets a source give its next frame, because the last byte of its frame is in the writer's buffer.
func (o *outbox) frameEnded(s source) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch s := s.(type) {
	case *cursor:
		s.inPieces = 0
	case *flow:
		s.inPieces = nil
	}
	delete(o.parked, s)
	o.readyLocked(s)
}

// dropFlows forgets the empty flows of a stopped volume.
func (o *outbox) dropFlows(tag uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for kind := forwardFlow; kind <= replyFlow; kind++ {
		if key := (flowKey{tag, kind}); !o.isBusyLocked(key) {
			delete(o.flows, key)
		}
	}
}
