package volume

import (
	"runtime"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Conn.Submit. Does: chooses a write's codec, and compresses the large writes of one connection on several
// processors. Goes to: Conn.enqueue, in the order in which the writes were submitted.

// packing orders a connection's writes while some of them are compressed in goroutines of their own.
type packing struct {
	// last is closed once the newest such write is enqueued, which waits for all earlier ones. It is nil after that.
	last atomic.Pointer[chan struct{}]
	// pays is set if the last large write has compressed. A write that does not needs too little time for a goroutine.
	pays atomic.Bool
}

// await waits until all writes that Submit has taken so far are enqueued. That takes as long as compressing one.
func (p *packing) await() {
	if last := p.last.Load(); last != nil {
		<-*last
	}
}

// packAside starts a goroutine that packs and enqueues a write, so that the caller can read the next one meanwhile. It
// returns false if that would gain nothing, or if the server has as many such goroutines as processors.
func (c *Conn) packAside(o *op, w *Write) bool {
	p, packers := &c.packing, &c.v.host.packers
	if len(w.Data) < packAsideLeast || !p.pays.Load() {
		return false
	}
	if _, busy := c.oldest(); !busy && p.last.Load() == nil {
		return false // a lone write would only wait for the other goroutine to start
	}
	if int(packers.Add(1)) > runtime.GOMAXPROCS(0) {
		packers.Add(-1)
		return false
	}
	enqueued := make(chan struct{})
	before := p.last.Swap(&enqueued)
	go func() { // Conn.Close waits for it
		c.pack(o, w)
		if before != nil {
			<-*before
		}
		packers.Add(-1)
		c.enqueue(o)
		p.last.CompareAndSwap(&enqueued, nil)
		close(enqueued)
	}()
	return true
}

func (c *Conn) recordOf(w *Write) *record.Record {
	switch w.Kind {
	case OpTrim, OpHole:
		return record.NewTrim(w.Off, w.Len)
	case OpZero:
		return record.NewZero(w.Off, w.Len)
	}
	large := len(w.Data) >= packAsideLeast
	rec := c.writeOf(w, large)
	if large {
		c.packing.pays.Store(rec.Codec != record.CodecNone)
	}
	return rec
}

// writeOf returns the record of an OpWrite. It tries s2 even if no link is busy, because that also spares the journals.
func (c *Conn) writeOf(w *Write, large bool) *record.Record {
	switch {
	case large && record.CodecFor(c.v.linkWait(), len(w.Data)) == record.CodecZstd:
		return record.NewSmallestWrite(w.Off, w.Data)
	case c.v.wouldClone(w.Off, w.Len):
		return record.NewClonedWrite(w.Off, w.Data)
	}
	return c.habit.NewWrite(w.Off, w.Data)
}

// linkWait returns how long a record waits for the busiest link from here to a server that writes wait for.
func (v *Volume) linkWait() (wait time.Duration) {
	for _, s := range (peerAdapter{v}).InSync() {
		wait = max(wait, v.host.Links.Wait(s.ID))
	}
	return wait
}
