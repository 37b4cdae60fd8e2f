package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/blockrepl/blockrepl/journal/record"
)

// ErrCorrupt means that the input is not a valid frame, message, Hello or Verdict. The link must be closed,
// since the next frame cannot be located.
var ErrCorrupt = errors.New("frame is corrupt")

// ErrTooLarge means that a message exceeds a bound of limits.go and was not encoded.
var ErrTooLarge = errors.New("message is too large")

// coder encodes or decodes the fields of a message. Both directions run the same calls (see fields.go), so
// they cannot drift apart. After the first error all calls do nothing, and err names the field.
type coder struct {
	enc bool
	b   []byte // encoding: the output; decoding: the remaining input
	off int    // decoding: bytes taken so far
	err error

	// head is the offset in the body at which the fields end and the records begin.
	head int
	// raws collects the bytes of the records while encoding. They follow b on the wire, and are not copied into b.
	raws [][]byte
	// apart holds the bytes of the records while decoding, if they were read into a buffer of their own.
	apart []byte

	// trace is called for each encoded field. Tests use it to annotate the bytes.
	trace func(name string, b []byte)
}

func (c *coder) fail(name, format string, args ...any) {
	if c.err != nil {
		return
	}
	why := fmt.Sprintf(format, args...)
	if c.enc {
		c.err = fmt.Errorf("%w: %s: %s", ErrTooLarge, name, why)
	} else {
		c.err = fmt.Errorf("%w: %s at byte %d: %s", ErrCorrupt, name, c.off, why)
	}
}

// take returns the next n bytes of the input, or nil after an error.
func (c *coder) take(name string, n int) []byte {
	if len(c.b) < n {
		c.fail(name, "needs %d bytes, %d are left", n, len(c.b))
	}
	if c.err != nil {
		return nil
	}
	p := c.b[:n:n]
	c.b = c.b[n:]
	c.off += n
	return p
}

// fixed encodes or decodes the bytes of v without a length, because both sides know the length.
func (c *coder) fixed(name string, v []byte) {
	switch {
	case c.err != nil:
	case c.enc:
		c.b = append(c.b, v...)
		if c.trace != nil {
			c.trace(name, c.b[len(c.b)-len(v):])
		}
	default:
		copy(v, c.take(name, len(v)))
	}
}

// number codes an integer of size bytes.
func number[T uint8 | uint16 | uint32 | uint64 | int64](c *coder, name string, v *T, size int) {
	var b [8]byte
	binary.LittleEndian.PutUint64(b[:], uint64(*v))
	c.fixed(name, b[:size])
	if !c.enc {
		*v = T(binary.LittleEndian.Uint64(b[:]))
	}
}

func (c *coder) u8(name string, v *uint8)   { number(c, name, v, 1) }
func (c *coder) u16(name string, v *uint16) { number(c, name, v, 2) }
func (c *coder) u32(name string, v *uint32) { number(c, name, v, 4) }
func (c *coder) u64(name string, v *uint64) { number(c, name, v, 8) }

// enum encodes or decodes a u8 between 0 (unset) and last.
func (c *coder) enum(name string, v *uint8, last uint8) {
	c.u8(name, v)
	if *v > last {
		c.fail(name, "%d is unknown, the last is %d", *v, last)
	}
}

func (c *coder) flag(name string, v *bool) {
	var b uint8
	if *v {
		b = 1
	}
	c.enum(name, &b, 1)
	if !c.enc { // Encoding must not write to *v, because a message may be encoded for several links at once.
		*v = b == 1
	}
}

// clock encodes or decodes an i64 of any value.
func (c *coder) clock(name string, v *int64) { number(c, name, v, 8) }

// size encodes or decodes a number of bytes or an offset, as an i64 in 0..record.MaxSize.
func (c *coder) size(name string, v *int64) {
	c.clock(name, v)
	if *v < 0 || *v > record.MaxSize {
		c.fail(name, "%d is outside of 0..%d", *v, int64(record.MaxSize))
	}
}

func (c *coder) seq(name string, v *record.Seq)              { c.u64(name, (*uint64)(v)) }
func (c *coder) volume(name string, v *record.VolumeID)      { c.fixed(name, v[:]) }
func (c *coder) incarnation(n string, v *record.Incarnation) { c.fixed(n, v[:]) }

// server codes an optional id. Invalid ids are rejected, because ids end up in logs, paths and keys.
func (c *coder) server(name string, v *record.ServerID) {
	c.fixed(name, v[:])
	if c.err != nil || v.IsZero() {
		return
	}
	if id, err := record.ParseServerID(v.String()); err != nil || id != *v {
		c.fail(name, "%x is no server id", v[:])
	}
}

func (c *coder) epoch(name string, v *record.Epoch) {
	c.u64(name, &v.Counter)
	c.server(name, &v.Server)
}

func (c *coder) pos(name string, v *record.Pos) {
	c.seq(name, &v.Seq)
	c.u64(name, &v.Sum)
}

// text encodes or decodes a string as a u16 length and that many bytes of UTF-8.
func (c *coder) text(name string, v *string, lenMax int) {
	n := uint16(min(len(*v), 1<<16-1))
	c.u16(name, &n)
	if int(n) > lenMax {
		c.fail(name, "%d bytes, at most %d are allowed", n, lenMax)
		return
	}
	if c.enc {
		c.fixed(name, []byte(*v))
	} else {
		*v = string(c.take(name, int(n)))
	}
	if !utf8.ValidString(*v) {
		c.fail(name, "%q is no UTF-8", *v)
	}
}

// reason codes a human-readable text, truncated to fit.
func (c *coder) reason(name string, v *string) {
	if !c.enc {
		c.text(name, v, MaxReason)
		return
	}
	s := strings.ToValidUTF8(*v, "?")
	if len(s) > MaxReason {
		n := MaxReason
		for !utf8.RuneStart(s[n]) {
			n--
		}
		s = s[:n]
	}
	c.text(name, &s, MaxReason)
}

// blob encodes or decodes a byte slice as a u32 length and that many bytes.
func (c *coder) blob(name string, v *[]byte) {
	c.part(name, v)
	if !c.enc {
		*v = bytes.Clone(*v) // copy, because the frame's buffer is reused
	}
}

// part is like blob, but the decoded value aliases the frame. The message must own its frame's buffer
// (header.ownsBody).
func (c *coder) part(name string, v *[]byte) {
	n := uint32(min(len(*v), MaxBody+1))
	c.u32(name, &n)
	if n > MaxBody {
		c.fail(name, "%d bytes, at most %d are allowed", len(*v), MaxBody)
		return
	}
	if c.enc {
		c.fixed(name, *v)
	} else if n > 0 {
		*v = c.take(name, int(n))
	}
}

// list codes a u32 count and the entries. size is an entry's minimum size, used to reject a count that the
// remaining input cannot hold.
func list[T any](c *coder, name string, v *[]T, countMax, size int, entry func(*coder, *T)) {
	n := uint32(min(len(*v), 1<<32-1))
	c.u32(name, &n)
	switch {
	case c.err != nil:
		return
	case int64(n) > int64(countMax):
		c.fail(name, "%d entries, at most %d are allowed", n, countMax)
		return
	case !c.enc && int64(n)*int64(size) > int64(len(c.b)):
		c.fail(name, "%d entries need %d bytes, %d are left", n, int64(n)*int64(size), len(c.b))
		return
	case !c.enc && n > 0:
		*v = make([]T, n)
	}
	for i := range *v {
		entry(c, &(*v)[i])
	}
}

// records codes a u32 count, which ends the head, and the records, which take up the rest of the body.
func (c *coder) records(v *[]*record.Record, next func([]byte) (*record.Record, []byte, error)) {
	n := uint32(min(len(*v), 1<<32-1))
	c.u32("records", &n)
	if c.err == nil && n > MaxRecords {
		c.fail("records", "%d, at most %d are allowed", n, MaxRecords)
	}
	if c.err != nil {
		return
	}
	if c.enc {
		c.head = len(c.b)
		for i, r := range *v {
			if len(r.Raw) != record.HeaderSize+int(r.Stored) {
				panic(fmt.Sprintf("wire: bug: record %d of %d has %d encoded bytes", i, n, len(r.Raw)))
			}
			c.raws = append(c.raws, r.Raw)
		}
		return
	}
	c.head = c.off
	if len(c.b) == 0 {
		c.b = c.apart
	}
	if int64(n)*record.HeaderSize > int64(len(c.b)) {
		c.fail("records", "%d need %d bytes, %d are left", n, int64(n)*record.HeaderSize, len(c.b))
		return
	}
	if n > 0 {
		*v = make([]*record.Record, n)
	}
	for i := range *v {
		r, rest, err := next(c.b)
		if err != nil {
			c.err = fmt.Errorf("%w: record %d of %d at byte %d: %w", ErrCorrupt, i+1, n, c.off, err)
			*v = nil
			return
		}
		if len(r.Raw) == len(c.apart) {
			r.Raw = c.apart // with its full capacity, which Retire needs to reuse the buffer
		}
		(*v)[i] = r
		c.off += len(c.b) - len(rest)
		c.b = rest
	}
}
