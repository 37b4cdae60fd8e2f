package nbdclient

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"sync"
	"syscall"

	"github.com/blockrepl/blockrepl/nbd/internal/proto"
)

// Cmd is a request's command.
type Cmd uint16

// The commands.
const (
	Read  = Cmd(proto.CmdRead)
	Write = Cmd(proto.CmdWrite)
	Flush = Cmd(proto.CmdFlush)
	Trim  = Cmd(proto.CmdTrim)
	Zero  = Cmd(proto.CmdWriteZeroes)
)

// MaxLen is the longest range of a Trim or Zero in bytes; a Read or Write may have 32 MiB.
const MaxLen = math.MaxUint32

// Request is one command and its answer. It belongs to the connection from Send until Recv returns it, or the
// connection is closed and Recv has returned.
type Request struct {
	Cmd      Cmd
	Off, Len int64  // zero for a Flush
	Data     []byte // Len bytes: the source of a Write or the destination of a Read
	Err      error  // the answer: nil, or a *ReplyError

	Extents []Extent // the answer to a BlockStatus: at least one, and perhaps less than Len bytes

	got int64 // bytes of a Read that have arrived so far
}

// ReplyError is the error that a server answers a request with.
type ReplyError struct {
	Errno syscall.Errno
	Text  string // the server's message, or ""
}

// Error returns the server's message, if any, and the errno's text.
func (e *ReplyError) Error() string {
	if e.Text == "" {
		return e.Errno.Error()
	}
	return e.Text + " (" + e.Errno.Error() + ")"
}

// Unwrap returns the errno.
func (e *ReplyError) Unwrap() error { return e.Errno }

// errnos maps the error numbers of the NBD protocol to this host's errnos, whose values may differ.
var errnos = map[uint32]syscall.Errno{
	proto.EPERM: syscall.EPERM, proto.EIO: syscall.EIO, proto.ENOMEM: syscall.ENOMEM, proto.EINVAL: syscall.EINVAL,
	proto.ENOSPC: syscall.ENOSPC, proto.EOVERFLOW: syscall.EOVERFLOW, proto.ENOTSUP: syscall.ENOTSUP, proto.ESHUTDOWN: syscall.ESHUTDOWN,
}

func newReplyError(errno uint32, text string) *ReplyError {
	return &ReplyError{cmp.Or(errnos[errno], syscall.EIO), text}
}

// Conn is a connection with an open export. One goroutine may send while another one receives.
type Conn struct {
	Export Export

	raw        net.Conn
	in         *bufio.Reader
	out        *bufio.Writer
	structured bool
	cookie     uint64

	mu      sync.Mutex
	pending map[uint64]*Request // sent and not answered, by cookie
}

func newConn(h *Handshake, e Export) *Conn {
	return &Conn{Export: e, raw: h.raw, in: h.in, out: bufio.NewWriterSize(h.conn, bufferBytes), structured: h.structured, pending: map[uint64]*Request{}}
}

// Close closes the connection at once. The server may or may not have executed unanswered requests.
func (c *Conn) Close() error { return c.raw.Close() } // closing through TLS could block

// Send buffers a request, which goes out at the latest with the next Flush. After an error the connection is unusable.
func (c *Conn) Send(r *Request) error {
	if r.Off < 0 || r.Len < 0 || r.Len > MaxLen || (r.Cmd == Read || r.Cmd == Write) && int64(len(r.Data)) != r.Len {
		return fmt.Errorf("send request %d: %d bytes at %d, with %d of data", r.Cmd, r.Len, r.Off, len(r.Data))
	}
	r.Err = nil
	r.Extents = nil
	r.got = 0
	c.cookie++
	c.mu.Lock()
	c.pending[c.cookie] = r
	c.mu.Unlock()
	var b [proto.RequestLen]byte
	binary.BigEndian.PutUint32(b[:], proto.MagicRequest)
	binary.BigEndian.PutUint16(b[6:], uint16(r.Cmd))
	binary.BigEndian.PutUint64(b[8:], c.cookie)
	binary.BigEndian.PutUint64(b[16:], uint64(r.Off))
	binary.BigEndian.PutUint32(b[24:], uint32(r.Len))
	_, err := c.out.Write(b[:])
	if err == nil && r.Cmd == Write {
		_, err = c.out.Write(r.Data)
	}
	if err != nil {
		return fmt.Errorf("send request: %w", err)
	}
	return nil
}

// Flush sends the requests that Send has buffered.
func (c *Conn) Flush() error {
	if err := c.out.Flush(); err != nil {
		return fmt.Errorf("send requests: %w", err)
	}
	return nil
}

// Do sends requests and waits for their replies. No other request may be outstanding when it is called. It returns the
// first error, which is a *ReplyError if it comes from the server. After an error, the remaining requests may still be
// outstanding.
func (c *Conn) Do(requests ...*Request) error {
	for _, r := range requests {
		if err := c.Send(r); err != nil {
			return err
		}
	}
	err := c.Flush()
	for i := 0; i < len(requests) && err == nil; i++ {
		var r *Request
		if r, err = c.Recv(); err == nil {
			err = r.Err
		}
	}
	return err
}

// Disconnect sends NBD_CMD_DISC. No request should be outstanding.
func (c *Conn) Disconnect() error {
	return errors.Join(c.Send(&Request{Cmd: Cmd(proto.CmdDisc)}), c.Flush())
}

// Recv waits for the next reply and returns its request. Any error, including a closed connection, is final.
func (c *Conn) Recv() (*Request, error) {
	for {
		var b [4]byte
		if _, err := io.ReadFull(c.in, b[:]); err != nil {
			return nil, fmt.Errorf("read reply: %w", err)
		}
		var r *Request
		var err error
		switch magic := binary.BigEndian.Uint32(b[:]); {
		case magic == proto.MagicSimple:
			r, err = c.simple()
		case magic == proto.MagicStructured && c.structured:
			r, err = c.chunk()
		default:
			err = fmt.Errorf("%w: reply with magic %#x", ErrProtocol, magic)
		}
		if r != nil || err != nil {
			return r, err
		}
	}
}

// find returns the pending request with that cookie. If last is set, because the reply is complete, it removes the
// request from the pending ones.
func (c *Conn) find(cookie uint64, last bool) (*Request, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.pending[cookie]
	if r == nil {
		return nil, fmt.Errorf("%w: reply to request %d, which is not under way", ErrProtocol, cookie)
	}
	if last {
		delete(c.pending, cookie)
	}
	return r, nil
}

func (c *Conn) simple() (*Request, error) {
	var b [proto.SimpleLen - 4]byte
	if _, err := io.ReadFull(c.in, b[:]); err != nil {
		return nil, fmt.Errorf("read reply: %w", err)
	}
	r, err := c.find(binary.BigEndian.Uint64(b[4:]), true)
	if err != nil {
		return nil, err
	}
	errno := binary.BigEndian.Uint32(b[:])
	switch {
	case errno != 0:
		r.Err = newReplyError(errno, "")
	case r.Cmd == Read && c.structured:
		return nil, fmt.Errorf("%w: simple reply to a read", ErrProtocol)
	case r.Cmd == BlockStatus:
		return nil, fmt.Errorf("%w: simple reply to a block status", ErrProtocol)
	case r.Cmd == Read:
		if _, err := io.ReadFull(c.in, r.Data); err != nil {
			return nil, fmt.Errorf("read %d bytes of data: %w", r.Len, err)
		}
	}
	return r, nil
}

// chunk reads one chunk of a structured reply. It returns the request after the last chunk, and nil if more chunks
// follow.
func (c *Conn) chunk() (*Request, error) {
	var b [proto.ChunkLen - 4]byte
	if _, err := io.ReadFull(c.in, b[:]); err != nil {
		return nil, fmt.Errorf("read reply: %w", err)
	}
	last := binary.BigEndian.Uint16(b[:])&proto.ChunkFlagDone != 0
	r, err := c.find(binary.BigEndian.Uint64(b[4:]), last)
	if err != nil {
		return nil, err
	}
	if err := c.content(r, binary.BigEndian.Uint16(b[2:]), int64(binary.BigEndian.Uint32(b[12:]))); err != nil || !last {
		return nil, err
	}
	if r.Cmd == Read && r.Err == nil && r.got != r.Len {
		return nil, fmt.Errorf("%w: %d bytes for a read of %d", ErrProtocol, r.got, r.Len)
	}
	if r.Cmd == BlockStatus && r.Err == nil && r.Extents == nil {
		return nil, fmt.Errorf("%w: block status without extents", ErrProtocol)
	}
	return r, nil
}

func (c *Conn) content(r *Request, kind uint16, n int64) error {
	switch {
	case kind == proto.ChunkNone && n == 0:
		return nil
	case kind == proto.ChunkOffsetData && r.Cmd == Read && n > 8:
		p, err := c.place(r, n-8)
		if err != nil {
			return err
		}
		if _, err := io.ReadFull(c.in, p); err != nil {
			return fmt.Errorf("read %d bytes of data: %w", len(p), err)
		}
		return nil
	case kind == proto.ChunkOffsetHole && r.Cmd == Read && n == 12:
		p, err := c.place(r, -1)
		clear(p)
		return err
	case kind == proto.ChunkBlockStatus && r.Cmd == BlockStatus:
		return c.extents(r, n)
	case kind&proto.ChunkErrorBit != 0 && n >= 6 && n <= answerMax:
		b := make([]byte, n)
		if _, err := io.ReadFull(c.in, b); err != nil {
			return fmt.Errorf("read error reply: %w", err)
		}
		text := b[6:]
		errno := binary.BigEndian.Uint32(b)
		long := int(binary.BigEndian.Uint16(b[4:]))
		if errno == 0 || long > len(text) {
			return fmt.Errorf("%w: error reply % x", ErrProtocol, b)
		}
		r.Err = newReplyError(errno, string(text[:long]))
		return nil
	}
	return fmt.Errorf("%w: reply of type %#x and %d bytes to request %d", ErrProtocol, kind, n, r.Cmd)
}

// place reads the offset of a chunk that answers a Read, and returns the part of r.Data that the chunk covers. n is the
// length of a data chunk, or negative for a hole chunk, whose length place reads too.
func (c *Conn) place(r *Request, n int64) ([]byte, error) {
	var b [12]byte
	head := b[:8]
	if n < 0 {
		head = b[:]
	}
	if _, err := io.ReadFull(c.in, head); err != nil {
		return nil, fmt.Errorf("read reply: %w", err)
	}
	if n < 0 {
		n = int64(binary.BigEndian.Uint32(b[8:]))
	}
	at := binary.BigEndian.Uint64(b[:]) - uint64(r.Off)
	if at > uint64(r.Len) || n > r.Len-int64(at) || r.got+n > r.Len {
		return nil, fmt.Errorf("%w: %d bytes at %d for a read of %d at %d", ErrProtocol, n, binary.BigEndian.Uint64(b[:]), r.Len, r.Off)
	}
	r.got += n
	return r.Data[at : int64(at)+n], nil
}
