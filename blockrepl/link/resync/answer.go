package resync

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Source is an Answerer's view of its volume.
type Source interface {
	// Leads reports whether this server is the master of the epoch, and its image is consistent.
	Leads(record.Epoch) bool
	// Helps reports whether this server may serve blocks for a peer's resync: it is a slave in sync in the epoch, and
	// its image is consistent and not in dispute with other copies.
	Helps(record.Epoch) bool
	// AwaitCommitted waits until the image holds all that this server knows to be committed.
	AwaitCommitted(context.Context) error
	// Applying returns the highest record number whose data the image may contain. It is raised before the image
	// changes.
	Applying() record.Seq
	// Gone reports whether no copy in sync has the blocks, so that waiting for their repair is pointless.
	Gone(repair.Set) bool
	// Doubts returns the bytes of an extent on which the copies disagree.
	Doubts(record.Extent) repair.Set
}

// Answerer serves the hash queries of peers that resync from this image. It handles a few at a
// time, in goroutines that the first query starts.
//
// Comes from: a peer's HashQuery. Does: compares the hashes with
// its own image and reads the blocks that differ. Goes to: the peer, as ExtentData.
//
// The image keeps changing meanwhile. Each byte of a response is at least as new as the query, and no newer than the
// response's Applied, which is sampled after the last read. A slave's bytes may be older; see helpers.go.
type Answerer struct {
	v     Source
	img   *image.Image
	tag   uint64
	log   *slog.Logger
	queue chan queuedQuery
	start sync.Once
	jobs  *jobs.Runner
	ctx   context.Context // ends when jobs stops
	gate  *pacer.Gate

	sent    atomic.Uint64 // total bytes that differed from the peers' images and were sent
	dropped atomic.Uint64 // queries dropped because answersMax were already queued

	mu    sync.Mutex
	stuck stuck
}

// stuck describes a peer's resync query that cannot be answered, because the image is unreadable at that offset.
type stuck struct {
	peer   record.ServerID // zero if no query is stuck
	offset int64
	why    string
}

type queuedQuery struct {
	link Transport
	*query
}

// NewAnswerer returns the Answerer for the volume with that tag. It stops with runner. gate may be nil.
func NewAnswerer(v Source, img *image.Image, tag uint64, gate *pacer.Gate, runner *jobs.Runner, log *slog.Logger) *Answerer {
	return &Answerer{v: v, img: img, tag: tag, gate: gate, log: log, jobs: runner, ctx: runner.Context(), queue: make(chan queuedQuery, answersMax)}
}

// Ask queues a query from a link's reader without blocking.
func (a *Answerer) Ask(l Transport, m *wire.HashQuery) { a.enqueue(l, ofHashes(m)) }

// AskBlocks is Ask for a query about scattered extents.
func (a *Answerer) AskBlocks(l Transport, m *wire.BlockQuery) { a.enqueue(l, ofBlocks(m)) }

func (a *Answerer) enqueue(l Transport, m *query) {
	a.start.Do(func() {
		for range answerers {
			a.jobs.Go(a.run)
		}
	})
	select {
	case a.queue <- queuedQuery{l, m}:
	default:
		a.dropped.Add(1)
	}
}

// Sent returns the total of differing bytes. Dropped returns the number of queries dropped because the queue
// was full.
func (a *Answerer) Sent() uint64    { return a.sent.Load() }
func (a *Answerer) Dropped() uint64 { return a.dropped.Load() }

func (a *Answerer) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case q := <-a.queue:
			if err := a.answer(q.link, q.query); err != nil && a.ctx.Err() == nil {
				a.log.Warn("hash query not answered", "peer", q.link.Peer().String(), "offset", q.Offset, "err", err)
			}
		}
	}
}

func (a *Answerer) answer(l Transport, m *query) error {
	leads := a.v.Leads(m.Epoch)
	if !leads && !a.v.Helps(m.Epoch) {
		return nil // send no answer; the peer repeats its query
	}
	if !m.valid {
		l.Close("a resync's request for block hashes is malformed")
		return nil
	}
	// The peer has applied only records that are committed here, so after this wait the image is at
	// least as new as the query.
	if err := a.v.AwaitCommitted(a.ctx); err != nil {
		return err
	}
	if !leads {
		a.help(l, m)
		return nil
	}
	out := &wire.ExtentData{Epoch: m.Epoch, ID: m.ID, Offset: m.Offset, Length: m.Length}
	if m.holes {
		a.listHoles(&m.HashQuery, out)
		// Report one disputed range, which is enough to keep the peer from asking other copies.
		doubts := a.v.Doubts(record.Extent{Lo: out.Offset, Hi: out.Offset + out.Length})
		a.reportDefects(out, nil, append(extentsOf(out.Chunks), doubts[:min(1, len(doubts))]...)...)
		out.Applied = a.v.Applying()
		a.send(l, out)
		return nil
	}
	c := comparison{Answerer: a, wait: l.Wait()}
	err := c.compareAll(m, out)
	if errors.Is(err, image.ErrNoSpace) || a.ctx.Err() != nil {
		return nil // the peer retries, and succeeds once this image has space for its unfinished writes
	}
	if err != nil {
		a.setStuck(stuck{l.Peer(), m.Offset, a.narrow(err).Error()})
		return nil // send no answer; the peer repeats its query
	}
	a.clearStuck(l.Peer(), m.Offset)
	a.reportDefects(out, c.lost, m.extents()...)
	out.Applied = a.v.Applying()
	a.send(l, out)
	return nil
}

// send sends an answer only if this server still leads its epoch, because the data might otherwise come from another
// history of writes. The volume's loop publishes the end of an epoch before it touches the image.
func (a *Answerer) send(l Transport, out *wire.ExtentData) {
	if a.v.Leads(out.Epoch) {
		l.Send(a.tag, out)
	}
}

// setStuck records that a peer's resync is blocked by an unreadable part of the image, so that Stuck reports it. It logs
// each new failure once.
func (a *Answerer) setStuck(at stuck) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.stuck != at {
		a.log.Error("a part of the image cannot be read, and another server's resync cannot pass that part, so that resync cannot finish until the part is readable", "peer", at.peer.String(), "err", at.why)
	}
	a.stuck = at
}

// clearStuck clears the failure that Stuck reports, once the peer's query for the same offset has succeeded.
func (a *Answerer) clearStuck(peer record.ServerID, off int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.stuck.peer == peer && a.stuck.offset == off {
		a.stuck = stuck{}
	}
}

// Stuck returns the peer whose resync is blocked by an unreadable part of the image, and the error.
// peer is zero if there is none.
func (a *Answerer) Stuck() (peer record.ServerID, why string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.stuck.peer, a.stuck.why
}

// narrow narrows a read error to the first unreadable block, so that the operator overwrites no more than
// necessary.
func (a *Answerer) narrow(err error) error {
	var e *image.Error
	if _, narrowed := errors.AsType[*image.DamageError](err); narrowed || !errors.As(err, &e) {
		return err
	}
	block := make([]byte, narrowBlock)
	for off := e.Extent.Lo; off < e.Extent.Hi; off += narrowBlock {
		if err := a.img.ReadAt(block[:min(narrowBlock, e.Extent.Hi-off)], off); err != nil {
			return err
		}
	}
	return err // the extent has become readable
}

// comparison holds the state of the comparison that answers one query.
type comparison struct {
	*Answerer
	wait time.Duration // how long the answer will wait for the network
	lost repair.Set    // the damaged blocks found so far that no copy in sync has
}

// compareAll adds the differing blocks of all parts of a query to out. The reads count as one step of the pacer, which
// throttles background I/O.
func (a *comparison) compareAll(m *query, out *wire.ExtentData) error {
	return a.gate.Serve(a.ctx, m.bytes, func() error {
		if len(m.parts) > 1 { // prefetch, because the disk would otherwise get one short read at a time
			for _, x := range m.extents() {
				a.img.Prefetch(x)
			}
		}
		for i := range m.parts {
			if err := a.compare(&m.parts[i], out); err != nil {
				return err
			}
		}
		return nil
	})
}

// compare adds the differing blocks to out. If the volume has shrunk, the range past its end is sent as
// zeroes; the peer will receive the resize record later.
func (a *comparison) compare(m *wire.HashQuery, out *wire.ExtentData) error {
	end := m.Offset + min(m.Length, max(0, a.img.Size()-m.Offset))
	for off := m.Offset; off < end; off += chunkBytes {
		if err := a.piece(m, out, off, min(chunkBytes, end-off)); err != nil {
			return err
		}
	}
	if end < m.Offset+m.Length {
		out.Chunks = append(out.Chunks, wire.Chunk{Offset: end, Length: m.Offset + m.Length - end, Zero: true})
	}
	return nil
}

// piece compares the n bytes at off with the peer's hashes, and adds the differing blocks to out. It reads them once,
// so it sends exactly the data that it hashed.
func (a *comparison) piece(m *wire.HashQuery, out *wire.ExtentData, off, n int64) error {
	data := record.Alloc(int(n))
	taken := false
	defer func() {
		if !taken {
			record.Free(data)
		}
	}()
	hole, err := a.img.ReadUnlessHole(data, off)
	if damage, ok := errors.AsType[*image.DamageError](err); ok && a.v.Gone(damage.Extents()) {
		a.lost = a.lost.With(damage.Extents()...)
		err = nil
	}
	if err != nil {
		return err
	}
	first := len(out.Chunks)
	for at := int64(0); at < n; at += m.Block {
		length := min(m.Block, n-at)
		block := data[at : at+length]
		theirs := ^zeroHash
		if m.Hashes != nil {
			theirs = m.Hashes[(off-m.Offset+at)/m.Block]
			if matches(block, hole, theirs) {
				continue
			}
		}
		if hole {
			a.sent.Add(uint64(length))
			join(out, 0, off+at, length, true)
			continue
		}
		for _, ch := range image.Writes(block, off+at, theirs != zeroHash) { // leave out the zeroes if the peer's block is all zeroes already
			a.sent.Add(uint64(ch.Len))
			join(out, first, ch.Off, ch.Len, ch.Kind == record.KindTrim)
		}
	}
	if hole {
		return nil
	}
	for i := first; i < len(out.Chunks); i++ {
		k := &out.Chunks[i]
		if k.Zero {
			continue
		}
		k.Codec, k.Data = record.PackUpTo(data[k.Offset-off:][:k.Length], max(record.CodecS2, record.CodecFor(a.wait, windowBytes)))
		taken = taken || k.Codec == record.CodecNone
	}
	return nil
}

// join extends the last chunk if it is adjacent, of the same kind, and at index first or later. Otherwise it
// starts a new chunk.
func join(out *wire.ExtentData, first int, off, n int64, zero bool) {
	if last := len(out.Chunks) - 1; last >= first {
		if k := &out.Chunks[last]; k.Zero == zero && k.Offset+k.Length == off {
			k.Length += n
			return
		}
	}
	out.Chunks = append(out.Chunks, wire.Chunk{Offset: off, Length: n, Zero: zero})
}

// zeroHash is the hash of a whole block of zeroes.
var zeroHash = image.Hash(make([]byte, Block))

// matches compares an image block with the peer's hash. If hole is set, the content of p is ignored.
func matches(p []byte, hole bool, theirs uint64) bool {
	whole := len(p) == Block
	if hole && !whole {
		clear(p)
	}
	if zero := hole || record.IsZero(p); whole && (zero || theirs == zeroHash) {
		return zero && theirs == zeroHash // compare without hashing, which is fast for a new server's empty disk
	}
	return image.Hash(p) == theirs
}
