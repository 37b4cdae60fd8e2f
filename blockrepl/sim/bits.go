package sim

import (
	"bufio"
	"bytes"
	"io"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: net.go, with an outgoing frame. Does: encodes and decodes some frames, to prove that servers
// share no memory and every message fits the wire format, and flips bits in others, which the receiver must
// detect. Goes to: the receiver.

// damaged stands for a frame corrupted in transit. It closes the link.
type damaged struct {
	wire.Message
	err error
}

// flipsMax is the most bits that are flipped in one frame. CRC-32C is sure to detect up to three flipped bits, because
// its Hamming distance is 4 at every frame length that is allowed.
const flipsMax = 3

// readers pools buffered readers of the size that a real link uses, so that wire.NewReader takes them as they are. A
// new reader per frame would cause a third of all allocations.
var readers = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, 256<<10) }}

// carry returns msg as the receiver will get it. Usually that is msg itself. Sometimes carry encodes and decodes the
// message, and may flip bits in between; the result is then of type damaged.
func (s *Sim) carry(n *node, msg wire.Message) wire.Message {
	r := s.dice.bits
	p := &s.prof
	flip := chance(r, p.corrupt) && !s.calm
	if !flip && !chance(r, p.encode) {
		return msg
	}
	w := &s.writer
	w.Reset()
	if err := w.Add(wire.Tag("vol"), msg); err != nil {
		s.fail("every message has a frame", "%v sends %T: %v", n.id, msg, err)
		return msg
	}
	s.frame = w.AppendTo(s.frame[:0])
	if flip {
		s.hit(fCorrupt, n)
		for range 1 + r.IntN(flipsMax) {
			bit := r.IntN(8 * len(s.frame))
			s.frame[bit/8] ^= 1 << (bit % 8)
		}
	}
	// Append more bytes, because a corrupted length makes the reader run into the next frame.
	in := readers.Get().(*bufio.Reader)
	in.Reset(io.MultiReader(bytes.NewReader(s.frame), s.noise()))
	f, err := wire.NewReader(in).Next()
	readers.Put(in)
	switch {
	case flip && err == nil && bytes.Equal(s.frame, w.AppendTo(nil)):
		return f.Message // the same bit was flipped twice, so the frame is intact
	case flip && err == nil:
		s.fail("bad bytes are refused", "a damaged %T from %v is taken for %+v", msg, n.id, f.Message)
	case flip:
		return damaged{msg, err}
	case err != nil:
		s.fail("every frame has a message", "%v sends %T: %v", n.id, msg, err)
	}
	return f.Message
}

// noise returns the bytes that follow a frame.
func (s *Sim) noise() io.Reader {
	return io.LimitReader(zeroes{}, 64)
}

type zeroes struct{}

func (zeroes) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

// broken closes the link over which n has received a corrupted frame, and tells n's state machine.
func (s *Sim) broken(n *node, l *link, from record.ServerID, d damaged) {
	s.logf(n.i, "a damaged frame from %v ends the link: %v", from, d.err)
	s.closeSession(n, l.session)
	n.post(replica.LinkDown{Peer: from, Session: l.session, Reason: d.err.Error()})
}
