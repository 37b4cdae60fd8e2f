package volume

import (
	"github.com/blockrepl/blockrepl/blockrepl/base/memory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The tests on whole servers are in package volume_test, since package server imports this one. They reach inside
// through this file.

const OpsBytesMax = opsBytesMax

var VolumesFor = volumesFor

func (v *Volume) DropLease()                  { v.published.lease.Store(0) }
func (v *Volume) ReplaceImage()               { v.imageGen.Add(1) }
func (v *Volume) SetInitializing(on bool)     { v.initializing.Store(on) }
func (v *Volume) ReportSynced(seq record.Seq) { v.in.synced(v.in.journalResets(), seq, nil) }

func (v *Volume) Growing() (progress func(done, total int64), end func()) { return v.growing() }

// EvictRecords empties the ring, as the writes of other volumes do.
func (v *Volume) EvictRecords() { v.ring.Clear() }

// Frame returns what a link would send next of the records from..to.
func (v *Volume) Frame(from, to record.Seq) (*wire.Append, error) {
	m, _, err := peerAdapter{v}.Frame(nil, *v.published.epoch.Load(), from, to)
	return m, err
}

// FillInbox makes the inbox count as full of peers' messages.
func (v *Volume) FillInbox() {
	v.in.mu.Lock()
	defer v.in.mu.Unlock()
	v.in.now.recv = memory.Received + 1
}

// QueuedBytes returns the size of the operations that wait for the loop.
func (v *Volume) QueuedBytes() (n int64) {
	v.in.mu.Lock()
	defer v.in.mu.Unlock()
	for _, o := range v.in.now.ops {
		n += int64(len(o.Rec.Raw))
	}
	return n
}

func (c *Conn) ZeroAt(off, n int64) (record.Seq, uint64) {
	return c.zeroAt(&Write{Kind: OpHole, Off: off, Len: n})
}

// Waits reports whether an operation is unanswered.
func (c *Conn) Waits() bool {
	_, waits := c.oldest()
	return waits
}

// AdmitsHole reports whether the loop would believe a result of ZeroAt.
func (c *Conn) AdmitsHole(at record.Seq, imageGen uint64) bool {
	o := &op{Op: replica.Op{ZeroAt: at}, conn: c, imageGen: imageGen}
	return c.v.clients.admit(nil, []*op{o})[0].ZeroAt != 0
}

// CompleteWith returns what the client hears of an operation that the state machine ends with err.
func (c *Conn) CompleteWith(err error) (reported error) {
	o := &op{Op: replica.Op{Conn: c.id}, conn: c, done: func(err error) { reported = err }}
	if c.push(o) {
		c.v.clients.complete(replica.Completion{Op: &o.Op, Err: err})
	}
	return reported
}
