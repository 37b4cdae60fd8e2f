package wire

import (
	"fmt"
	"io"
	"net"
)

// A long frame may travel in pieces, between which other frames pass. So a heartbeat waits for one piece, and not for a
// write of 32 MiB. The bodies of consecutive pieces are the bytes of one ordinary frame, whose own checksums cover them.

// Pieces is the part of a frame that has yet to be sent.
type Pieces struct {
	rest net.Buffers
	left int
}

// Pieces returns the only frame of w, for another Writer's AddPiece. w must stay unchanged until all pieces are written.
func (w *Writer) Pieces() Pieces { return Pieces{w.Buffers(), w.Len()} }

// Left returns the number of bytes that no piece has taken yet.
func (p *Pieces) Left() int { return p.left }

// AddPiece appends the next n bytes of p, or all that are left, without copying them. n must be at least HeaderSize. A
// link carries the pieces of one frame at a time.
func (w *Writer) AddPiece(p *Pieces, n int) {
	n = min(n, p.left, MaxBody)
	p.left -= n
	w.n += HeaderSize + n
	w.heads = append(w.heads, make([]byte, HeaderSize)...)
	(&header{typ: typePiece, length: n}).put(w.heads[len(w.heads)-HeaderSize:])
	w.cut()
	for n > 0 {
		part := p.rest[0][:min(n, len(p.rest[0]))]
		w.bufs = append(w.bufs, part)
		n -= len(part)
		p.rest[0] = p.rest[0][len(part):]
		if len(p.rest[0]) == 0 {
			p.rest = p.rest[1:]
		}
	}
}

// readPiece adds a piece of n bytes to the frame that is arriving in pieces. It returns that frame once it is whole, and
// the zero Frame until then.
func (r *Reader) readPiece(n int) (Frame, error) {
	if r.partial == nil {
		if n < HeaderSize {
			return Frame{}, fmt.Errorf("read piece: %w: %d bytes hold no header", ErrCorrupt, n)
		}
		h, err := r.readHeader()
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return Frame{}, err
		}
		if h.typ == typePiece {
			return Frame{}, fmt.Errorf("read piece: %w: it holds another piece", ErrCorrupt)
		}
		n -= HeaderSize
		r.partial = new(r.newBody(h, n))
	}
	b := r.partial
	if n > b.length-b.filled {
		return Frame{}, fmt.Errorf("read piece: %w: it has %d bytes, and its %s lacks only %d", ErrCorrupt, n, b.typ, b.length-b.filled)
	}
	if err := r.fill(b, n); err != nil || b.filled < b.length {
		return Frame{}, err
	}
	r.partial = nil
	return b.frame()
}
