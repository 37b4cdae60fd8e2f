package wire

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Frame is a message and the tag of its volume.
type Frame struct {
	Tag     uint64
	Message Message
}

// Reader reads frames from a link. It holds at most its buffer, one frame, and one frame that arrives in pieces. It is
// not safe for concurrent use.
type Reader struct {
	link    io.Reader
	r       *bufio.Reader // buffers link
	partial *body         // the frame whose last piece has not come yet, or nil
	err     error
}

// NewReader returns a buffered Reader of r.
func NewReader(r io.Reader) *Reader {
	return &Reader{link: r, r: bufio.NewReaderSize(r, readBuffer)}
}

// Next reads, verifies and decodes one frame. The caller owns the message; its records and chunk data share a
// buffer that the Reader never reuses. Next returns io.EOF between frames, io.ErrUnexpectedEOF within one, ErrCorrupt
// for invalid bytes, or the link's error. Errors are sticky, and the link must be closed.
func (r *Reader) Next() (Frame, error) {
	var f Frame
	for r.err == nil && f.Message == nil {
		f, r.err = r.next()
	}
	if r.err != nil {
		return Frame{}, r.err
	}
	return f, nil
}

// next returns the zero Frame after a piece that does not complete its frame.
func (r *Reader) next() (Frame, error) {
	h, err := r.readHeader()
	switch {
	case err != nil:
		return Frame{}, err
	case h.typ == typePiece:
		return r.readPiece(h.length)
	case !h.ownsBody() && h.length <= r.r.Size():
		return r.decodeInBuffer(&h)
	}
	b := r.newBody(h, h.length)
	if err := r.fill(&b, h.length); err != nil {
		return Frame{}, err
	}
	return b.frame()
}

// readHeader returns io.EOF if the link ends before the header's first byte.
func (r *Reader) readHeader() (h header, err error) {
	b, err := r.r.Peek(HeaderSize)
	if err != nil {
		if len(b) > 0 {
			err = unexpected(err)
		}
		if errors.Is(err, io.EOF) {
			return h, io.EOF
		}
		return h, fmt.Errorf("read frame header, %d of %d bytes: %w", len(b), HeaderSize, err)
	}
	if err := h.parse(b); err != nil {
		return h, fmt.Errorf("read frame: %w", err)
	}
	_, err = r.r.Discard(HeaderSize)
	return h, err
}

// decodeInBuffer reads a short message whose fields are copied, and so needs no buffer of its own.
func (r *Reader) decodeInBuffer(h *header) (Frame, error) {
	b, err := r.r.Peek(h.length)
	if err != nil {
		return Frame{}, fmt.Errorf("read %s, %d of %d bytes: %w", h.typ, len(b), h.length, unexpected(err))
	}
	m, err := h.decode(b, nil)
	if err != nil {
		return Frame{}, err
	}
	_, err = r.r.Discard(h.length)
	return Frame{h.tag, m}, err
}

// body is a frame that is being read into buffers of its own, so that a retained record pins no other frame.
type body struct {
	header
	front  []byte // the whole body, or the fields before record
	record []byte // a single large record, in a pooled buffer that Record.Retire can return; or nil
	filled int
}

// newBody allocates the body for h. The next n bytes of the link are its first.
func (r *Reader) newBody(h header, n int) body {
	if n >= h.head && r.hasOneLargeRecord(&h) {
		return body{header: h, front: make([]byte, h.head), record: record.AllocRaw(h.length - h.head)}
	}
	return body{header: h, front: record.Uncleared(h.length)}
}

// hasOneLargeRecord reports whether the next frame, whose header is h, ends with a single large record. The last field
// of such a frame is the number of its records.
func (r *Reader) hasOneLargeRecord(h *header) bool {
	size := h.length - h.head
	streamed := h.typ == TypeAppend || h.typ == TypeForward || h.typ == TypePassOn || h.typ == TypePassed
	if !streamed || size < record.HeaderSize+record.ReuseMin || size > record.MaxPayload {
		return false
	}
	fields, err := r.r.Peek(h.head) // an error recurs when the body is read
	return err == nil && bytes.HasSuffix(fields, []byte{1, 0, 0, 0})
}

// fill reads the next n bytes of b.
func (r *Reader) fill(b *body, n int) error {
	for end := b.filled + n; b.filled < end; {
		var dst []byte
		if b.filled < len(b.front) {
			dst = b.front[b.filled:min(end, len(b.front))]
		} else {
			dst = b.record[b.filled-len(b.front) : end-len(b.front)]
		}
		got, err := r.readBody(dst)
		b.filled += got
		if err != nil {
			return fmt.Errorf("read %s, %d of %d bytes: %w", b.typ, b.filled, b.length, unexpected(err))
		}
	}
	return nil
}

func (b *body) frame() (Frame, error) {
	m, err := b.decode(b.front, b.record)
	return Frame{b.tag, m}, err
}

// readBody fills body, first from the read buffer. It reads a long remainder directly from the link, which saves a
// copy.
func (r *Reader) readBody(body []byte) (n int, err error) {
	n = min(len(body), r.r.Buffered())
	if _, err := io.ReadFull(r.r, body[:n]); err != nil {
		return 0, err
	}
	from := io.Reader(r.r)
	if len(body)-n >= directReadMin {
		from = r.link
	}
	k, err := io.ReadFull(from, body[n:])
	return n + k, err
}

// ownsBody reports whether the decoded message aliases the body.
func (h *header) ownsBody() bool {
	return h.head < h.length || h.typ == TypeExtentData || h.typ == TypeAsk
}

// decode verifies the sum of the head and decodes the body. The records after the head carry their own sums. They
// are at the end of body, unless records holds them.
func (h *header) decode(body, records []byte) (Message, error) {
	if got := crc32.Checksum(body[:h.head], castagnoli); got != h.sum {
		return nil, fmt.Errorf("read %s of %d bytes: %w: checksum is %08x, the header says %08x",
			h.typ, h.length, ErrCorrupt, got, h.sum)
	}
	m, head, err := decodeApart(h.typ, body, records)
	if err == nil && head != h.head {
		return nil, fmt.Errorf("read %s: %w: the checksum covers %d bytes, but must cover %d", h.typ, ErrCorrupt, h.head, head)
	}
	return m, err
}

// unexpected turns io.EOF into io.ErrUnexpectedEOF, for a stream that has ended in the middle of a frame.
func unexpected(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
