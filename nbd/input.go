package nbd

import (
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// input reads a connection through one buffer, so that one system call can fetch many requests. Comes from: the socket.
// Goes to: handshake.go, then transmit.go; both use the same input, so nothing is lost between the phases.
//
// Only the connection's own goroutine reads through it. The reaper, which finds stalled connections, looks at its
// counters.
//
// Rejected: sleeping until several requests have come (SO_RCVLOWAT), which starves clients with fewer in flight; and
// socket calls that bypass Go's scheduler, whose 3 % of CPU do not pay for unsafe code.
type input struct {
	conn net.Conn
	buf  []byte
	r, w int // Invariant: buf[r:w] is read and not consumed

	reading    atomic.Bool   // set during conn.Read, when the reader itself would notice a closed connection
	mid        atomic.Bool   // set while the reader waits for the rest of a message that the client has begun, also between two reads
	total      atomic.Uint64 // bytes read
	suspending atomic.Bool   // set by Suspend: a drain must let a payload be read to its end, because the next process continues the stream

	look   func(fd uintptr) bool // poll's callback for raw.Read; kept here to avoid allocating a closure for each poll
	looked int                   // the bytes that the callback has read
}

// buffered returns the number of unconsumed bytes in the buffer.
func (in *input) buffered() int { return in.w - in.r }

// fill reads until n bytes are buffered, n <= len(buf). io.EOF means that the stream ended between two messages.
func (in *input) fill(n int) error {
	if in.r == in.w {
		in.r = 0
		in.w = 0
	} else if in.r+n > len(in.buf) {
		in.w = copy(in.buf, in.buf[in.r:in.w])
		in.r = 0
	}
	defer in.mid.Store(false)
	for in.buffered() < n {
		k, err := in.read(in.buf[in.w:], in.buffered() > 0)
		in.w += k
		if err != nil && in.buffered() < n {
			return in.cut(err, in.buffered() > 0)
		}
	}
	return nil
}

// poll reads the socket's available bytes without waiting, and returns false if there are none. An end or an error of the stream is
// left to the next fill.
func (in *input) poll(raw syscall.RawConn) bool {
	if in.r == in.w {
		in.r = 0
		in.w = 0
	}
	if in.w == len(in.buf) {
		return false
	}
	if in.look == nil {
		in.look = func(fd uintptr) bool {
			in.looked, _ = unix.Read(int(fd), in.buf[in.w:])
			return true
		}
	}
	in.looked = 0
	if err := raw.Read(in.look); err != nil || in.looked <= 0 {
		return false
	}
	in.w += in.looked
	in.total.Add(uint64(in.looked))
	return true
}

// take consumes n buffered bytes; they are valid until the next fill.
func (in *input) take(n int) []byte {
	p := in.buf[in.r : in.r+n]
	in.r += n
	return p
}

// readFull fills p with the next bytes of a message that has begun: first from the buffer, then straight from the
// socket.
func (in *input) readFull(p []byte) error {
	n := copy(p, in.buf[in.r:in.w])
	in.r += n
	defer in.mid.Store(false)
	for n < len(p) {
		k, err := in.readPayload(p[n:])
		n += k
		if err != nil && n < len(p) {
			return in.cut(err, true)
		}
	}
	return nil
}

// discard skips the next n bytes of a message that has begun.
func (in *input) discard(n int64) error {
	k := min(n, int64(in.buffered()))
	in.r += int(k)
	defer in.mid.Store(false)
	for n -= k; n > 0; n -= k {
		in.r = 0
		in.w = 0
		got, err := in.readPayload(in.buf[:min(n, int64(len(in.buf)))])
		k = int64(got)
		if err != nil && k < n {
			return in.cut(err, true)
		}
	}
	return nil
}

func (in *input) readPayload(p []byte) (int, error) {
	n, err := in.read(p, true)
	if err != nil && errors.Is(err, os.ErrDeadlineExceeded) && in.suspending.Load() {
		return 0, in.conn.SetReadDeadline(time.Time{})
	}
	return n, err
}

// read reads the socket once. The caller clears mid only when it has all that it waits for, because the reaper restarts
// the stall timer whenever it sees mid cleared.
func (in *input) read(p []byte, mid bool) (int, error) {
	in.mid.Store(mid)
	in.reading.Store(true)
	n, err := in.conn.Read(p)
	in.reading.Store(false)
	in.total.Add(uint64(n))
	if n > 0 {
		err = nil // use the bytes first; the next Read returns a lasting error again
	} else if err == nil {
		err = io.ErrNoProgress
	}
	return n, err
}

// cut turns io.EOF in the middle of a message into io.ErrUnexpectedEOF.
func (in *input) cut(err error, mid bool) error {
	if mid && errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
