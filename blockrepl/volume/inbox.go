package volume

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/memory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: client goroutines, link readers, committer, applier, checkpointer, timers and commands. Does: queues a
// volume's events while its loop is busy. Goes to: the loop, which takes them as one batch.
//
// Operations are bounded by opsBytesMax, reads by readsMax and peer messages by memory.Received. Beyond these bounds the
// sender blocks or drops. Each disk goroutine posts only the highest number that it has completed. The other events are
// few for each link, client or command, or one for each heartbeat period of a full link.
type inbox struct {
	wake     chan struct{} // capacity 1: something was posted
	received *memory.Meter // the peers' messages of all volumes, from receive until the loop is done with them

	mu      sync.Mutex
	taken   sync.Cond // signalled when peers' messages were taken, and at close
	closed  bool
	metered int64 // this inbox's bytes in received
	now     arrivals
	spare   arrivals // the arrays of the last round, for reuse
	// resets counts the resets of the journal. Results of work that began before the last reset are dropped.
	resets uint64
	// rounds counts the calls of take. stuck is set when the inbox has been full for inboxPatience without such a call.
	rounds atomic.Uint64
	stuck  bool
}

// arrivals is the input of one round of the loop.
type arrivals struct {
	events  []replica.Event
	ops     []*op
	reads   []*readWait
	calls   []func()
	recv    int64 // bytes of peers' messages in events
	stored  uint64
	applied record.Seq
	missed  []*record.Record // reported together with applied
	synced  record.Seq
	image   []saved.Sample // samples of the image, reported together with synced
}

// onlyReplicates reports whether the round has nothing but disk completions, streamed records and
// acknowledgements.
func (t *arrivals) onlyReplicates() bool {
	for _, ev := range t.events {
		m, _ := ev.(replica.Received)
		switch m.Msg.(type) {
		case *wire.Append, *wire.Ack:
		default:
			return false
		}
	}
	return len(t.ops) == 0 && len(t.calls) == 0
}

func newInbox(received *memory.Meter) *inbox {
	in := &inbox{wake: make(chan struct{}, 1), received: received}
	in.taken.L = &in.mu
	return in
}

// take returns everything queued. The caller must pass the result to done before the next call.
func (in *inbox) take() *arrivals {
	in.mu.Lock()
	in.now, in.spare = in.spare, in.now
	t := &in.now
	*t = arrivals{events: t.events[:0], ops: t.ops[:0], reads: t.reads[:0], calls: t.calls[:0]}
	in.rounds.Add(1)
	in.stuck = false
	if in.spare.recv > 0 {
		in.taken.Broadcast()
	}
	in.mu.Unlock()
	return &in.spare
}

// done tells the inbox that the loop has processed t. The inbox lets go of its messages and operations, because the next
// take may be far off.
func (in *inbox) done(t *arrivals) {
	clear(t.events)
	clear(t.ops)
	clear(t.reads)
	clear(t.calls)
	if t.recv == 0 {
		return
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.meterLocked(-min(t.recv, in.metered)) // close has given up all
}

func (in *inbox) meterLocked(n int64) {
	if n != 0 {
		in.metered += n
		in.received.Add(n)
	}
}

// fullLocked reports whether the loop must take the queued messages before it gets more records.
func (in *inbox) fullLocked() bool { return in.received.TooMuch(in.now.recv) }

// add calls put under the lock to queue something, and wakes the loop. After close it does not call put, and returns
// false.
func (in *inbox) add(put func(*arrivals)) bool {
	in.mu.Lock()
	open := !in.closed
	if open {
		put(&in.now)
	}
	in.mu.Unlock()
	clock.Signal(in.wake)
	return open
}

// post adds an event. It never waits.
func (in *inbox) post(ev replica.Event) {
	in.add(func(t *arrivals) { t.events = append(t.events, ev) })
}

// postIf adds an event unless the journal has been reset since resets was read.
func (in *inbox) postIf(resets uint64, ev replica.Event) {
	in.add(func(t *arrivals) {
		if resets == in.resets {
			t.events = append(t.events, ev)
		}
	})
}

// receive queues a peer's message with n bytes of records. Those wait while the inbox is full, to slow the peer down. It does not
// wait for a hung loop, because other volumes share the link. It then drops streamed records, which a slave requests
// again. All other messages are queued anyway, because their senders bound them.
func (in *inbox) receive(ev replica.Received, n int) {
	in.mu.Lock()
	defer clock.Signal(in.wake)
	defer in.mu.Unlock()
	for n > 0 && in.fullLocked() && !in.closed && !in.stuck {
		in.awaitTakeLocked()
	}
	if _, records := ev.Msg.(*wire.Append); in.closed || records && in.stuck && in.fullLocked() {
		return
	}
	in.now.events = append(in.now.events, ev)
	in.now.recv += int64(n)
	in.meterLocked(int64(n))
}

// awaitTakeLocked waits for the next take, for at most inboxPatience.
func (in *inbox) awaitTakeLocked() {
	rounds := in.rounds.Load()
	late := time.AfterFunc(inboxPatience, func() {
		in.mu.Lock()
		defer in.mu.Unlock()
		if in.rounds.Load() == rounds {
			in.stuck = true
			in.taken.Broadcast()
		}
	})
	in.taken.Wait()
	late.Stop()
}

// submit queues a client's operation. It returns false after close.
func (in *inbox) submit(o *op) bool {
	return in.add(func(t *arrivals) { t.ops = append(t.ops, o) })
}

// withdraw drops the operations of a closed connection, whose share of opsBytesMax is about to be released.
func (in *inbox) withdraw(c *Conn) {
	in.mu.Lock()
	in.now.ops = slices.DeleteFunc(in.now.ops, func(o *op) bool { return o.conn == c })
	in.mu.Unlock()
}

// read queues a read that must wait until the image is confirmed as current. It returns false after close.
func (in *inbox) read(w *readWait) bool {
	return in.add(func(t *arrivals) { t.reads = append(t.reads, w) })
}

// call schedules f on the loop. After close it returns false, and f never runs.
func (in *inbox) call(f func()) bool {
	return in.add(func(t *arrivals) { t.calls = append(t.calls, f) })
}

// stored, applied and synced report the progress of the journal, the applier and the checkpointer to the loop. Each
// keeps only the highest number until the loop takes it.

func (in *inbox) stored(id uint64) {
	in.mu.Lock()
	in.now.stored = max(in.now.stored, id)
	in.mu.Unlock()
	clock.Signal(in.wake)
}

func (in *inbox) applied(resets uint64, seq record.Seq, missed []*record.Record) {
	in.mu.Lock()
	if resets == in.resets {
		in.now.applied = max(in.now.applied, seq)
		in.now.missed = append(in.now.missed, missed...)
	}
	in.mu.Unlock()
	clock.Signal(in.wake)
}

func (in *inbox) synced(resets uint64, seq record.Seq, image []saved.Sample) {
	in.mu.Lock()
	if resets == in.resets && seq >= in.now.synced {
		in.now.synced = seq
		in.now.image = image
	}
	in.mu.Unlock()
	clock.Signal(in.wake)
}

// journalResets returns how often the journal has been reset. Read it before starting work, and pass it to applied or
// synced, which drop the result if there was a reset meanwhile.
func (in *inbox) journalResets() uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.resets
}

// reset counts a reset of the journal, and drops the queued progress of the applier and the checkpointer, which refers
// to the old records.
func (in *inbox) reset() {
	in.mu.Lock()
	in.resets++
	in.now.applied = 0
	in.now.missed = nil
	in.now.synced = 0
	in.now.image = nil
	in.mu.Unlock()
}

// close rejects further input and wakes blocked senders.
func (in *inbox) close() {
	in.mu.Lock()
	in.closed = true
	in.meterLocked(-in.metered)
	in.taken.Broadcast()
	in.mu.Unlock()
	clock.Signal(in.wake)
}

// drained reports whether the inbox is closed and empty: the loop ends.
func (in *inbox) drained() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.closed && len(in.now.events) == 0 && len(in.now.calls) == 0 && len(in.now.ops) == 0 && len(in.now.reads) == 0
}
