package wire

import (
	"hash/crc32"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Writer collects frames for one write to the link. Records are not copied: the
// frames come out as a list of slices, some of which are the records' own bytes,
// so that one writev sends many frames. The zero value is ready. It belongs to
// one goroutine.
//
//	w.Add(tag, msg) …            any number of times
//	bufs := net.Buffers(w.Buffers())
//	bufs.WriteTo(conn)           or, where there is no writev: conn.Write(w.AppendTo(buf[:0]))
//	w.Reset()
type Writer struct {
	// heads holds the headers and fields of all frames, without their records. Invariant: heads[:done] is in
	// bufs.
	heads []byte
	done  int
	bufs  [][]byte
	n     int
	c     coder // the coder of the current Add; kept to reuse its slice of records
}

// Add appends m as a frame about the volume named by tag. If m exceeds a bound, Add returns ErrTooLarge and adds
// nothing. The records' bytes must stay unchanged until Reset.
func (w *Writer) Add(tag uint64, m Message) error {
	start := len(w.heads)
	c := &w.c
	switch m := m.(type) { // Reserve the space for a large message at once, so that the buffer is not doubled repeatedly.
	case *ExtentData:
		w.grow(HeaderSize + m.maxBytes())
	case *Ask:
		w.grow(HeaderSize + MaxName + MaxReason + len(m.Body))
	}
	*c = coder{enc: true, b: append(w.heads, make([]byte, HeaderSize)...), raws: c.raws[:0]}
	defer func() { clear(c.raws) }()
	if err := c.encode(m); err != nil {
		return err
	}
	w.heads = c.b
	body := w.heads[start+HeaderSize:]
	h := header{typ: m.messageType(), tag: tag, length: len(body), head: len(body)}
	for _, r := range c.raws {
		h.length += len(r)
	}
	h.sum = crc32.Checksum(body, castagnoli)
	h.put(w.heads[start:])
	w.n += HeaderSize + h.length
	if len(c.raws) > 0 {
		w.cut()
		w.bufs = append(w.bufs, c.raws...)
	}
	return nil
}

// grow reserves n more bytes in heads, using a pooled buffer.
func (w *Writer) grow(n int) {
	n += len(w.heads)
	if n > cap(w.heads) && n <= record.MaxPayload {
		w.heads = append(record.Alloc(n)[:0], w.heads...)
	}
}

// cut appends to bufs the bytes of heads that are not in bufs yet. If heads is reallocated later, the appended slice
// keeps the old array, and so stays valid.
func (w *Writer) cut() {
	if n := len(w.heads); n > w.done {
		w.bufs = append(w.bufs, w.heads[w.done:n:n])
		w.done = n
	}
}

// Len is the number of bytes collected since Reset.
func (w *Writer) Len() int { return w.n }

// Buffers returns all frames in order, valid until the next Add or Reset. The caller may consume the list, as
// net.Buffers does, but must not modify the bytes.
func (w *Writer) Buffers() [][]byte {
	w.cut()
	return w.bufs
}

// AppendTo appends a copy of all frames to dst.
func (w *Writer) AppendTo(dst []byte) []byte {
	for _, b := range w.Buffers() {
		dst = append(dst, b...)
	}
	return dst
}

// Reset forgets all frames and the records in them.
func (w *Writer) Reset() {
	clear(w.bufs)
	w.bufs = w.bufs[:0]
	w.heads = w.heads[:0]
	w.done = 0
	w.n = 0
	if cap(w.heads) > keepHead {
		record.Free(w.heads)
		w.heads = nil
	}
	if cap(w.bufs) > keepBuffers {
		w.bufs = nil
	}
	w.c.b = nil
	if cap(w.c.raws) > keepBuffers {
		w.c.raws = nil
	}
}
