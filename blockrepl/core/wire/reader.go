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

// Reader reads frames from a link. It holds at most its buffer and one frame, and is not safe for concurrent
// use.
type Reader struct {
	link io.Reader
	r    *bufio.Reader // buffers link
	err  error
}

// NewReader returns a buffered Reader of r.
func NewReader(r io.Reader) *Reader {
	return &Reader{link: r, r: bufio.NewReaderSize(r, readBuffer)}
}

// Next reads, verifies and decodes one frame. The caller owns the message; its records and chunk data share a
// buffer that the Reader never reuses. Next returns io.EOF between frames, io.ErrUnexpectedEOF within one, ErrCorrupt
// for invalid bytes, or the link's error. Errors are sticky, and the link must be closed.
func (r *Reader) Next() (Frame, error) {
	if r.err != nil {
		return Frame{}, r.err
	}
	f, err := r.next()
	if err != nil {
		r.err = err
		return Frame{}, err
	}
	return f, nil
}

func (r *Reader) next() (Frame, error) {
	b, err := r.r.Peek(HeaderSize)
	if err != nil {
		if len(b) > 0 {
			err = unexpected(err)
		}
		if errors.Is(err, io.EOF) {
			return Frame{}, io.EOF
		}
		return Frame{}, fmt.Errorf("read frame header, %d of %d bytes: %w", len(b), HeaderSize, err)
	}
	var h header
	if err := h.parse(b); err != nil {
		return Frame{}, fmt.Errorf("read frame: %w", err)
	}
	if _, err := r.r.Discard(HeaderSize); err != nil {
		return Frame{}, fmt.Errorf("read frame header: %w", err)
	}

	// A message whose fields are copied is decoded in the read buffer. One that aliases its body gets an
	// exact allocation, so that a retained record does not pin other frames.
	if !h.ownsBody() && h.length <= r.r.Size() {
		b, err = r.r.Peek(h.length)
		if err == nil {
			var m Message
			if m, err = h.decode(b, nil); err != nil {
				return Frame{}, err
			}
			_, err = r.r.Discard(h.length)
			return Frame{h.tag, m}, err
		}
		return Frame{}, fmt.Errorf("read %s, %d of %d bytes: %w", h.typ, len(b), h.length, unexpected(err))
	}
	if r.hasOneLargeRecord(&h) {
		return r.nextLarge(&h)
	}
	body := record.Uncleared(h.length)
	if n, err := r.readBody(body); err != nil {
		return Frame{}, fmt.Errorf("read %s, %d of %d bytes: %w", h.typ, n, h.length, unexpected(err))
	}
	m, err := h.decode(body, nil)
	return Frame{h.tag, m}, err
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

// nextLarge reads a frame with a single large record. The record gets a pooled buffer, which Record.Retire can return.
func (r *Reader) nextLarge(h *header) (Frame, error) {
	fields := make([]byte, h.head)
	records := record.AllocRaw(h.length - h.head)
	n, err := r.readBody(fields)
	if err == nil {
		n, err = r.readBody(records)
		n += len(fields)
	}
	if err != nil {
		return Frame{}, fmt.Errorf("read %s, %d of %d bytes: %w", h.typ, n, h.length, unexpected(err))
	}
	m, err := h.decode(fields, records)
	return Frame{h.tag, m}, err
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
