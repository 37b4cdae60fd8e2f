package door

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// A tunnel carries frames in both directions, little-endian:
//
//	version 1 | op 1 | status 1 | flags 1 | payload length 4 | id 8 | offset 8 | length 8 | position 24 | payload
//
// The first request is opConnect or opQuery. Replies come in any order and repeat the id. Each carries the
// upstream's position (epoch counter, epoch server, number), for which NBD has no field. Reads and writes have raw
// payloads, errors have their text, and the rest is JSON. There is no checksum, because tunnels use TLS or
// loopback.
//
// While the network limits a tunnel, the data of writes and reads is compressed. The flags then have the codec.
// Every frame has flagUnpacks, because release 0.7.0 compresses only after it has seen that flag.
const (
	frameVersion = 1
	headerBytes  = 56
	flagNoHole   = 1
	flagUnpacks  = 2
	codecShift   = 2 // the flags from this bit on are a record.Codec
)

type op uint8

// The operations of a frame. Their numbers are sent between servers, so a number is never reused.
const (
	opPing op = iota + 1 // has no reply
	opReply
	opConnect
	opQuery
	opRead
	opWrite
	opTrim
	opZero
	opExtents
	opMeta
	opSize
	opAttach
	opLayout
	opLeave
)

type header struct {
	op            op
	status, flags uint8
	size          int // of the payload, in bytes
	id            uint64
	off, n        int64
	at            epochs.Point
}

// arguments is the JSON payload of all requests except read, write, trim and zero.
type arguments struct {
	Request  *Request     `json:",omitempty"`
	Question Question     `json:",omitempty"`
	Trail    volume.Trail `json:",omitzero"`
	Context  string       `json:",omitempty"`
	Limit    int          `json:",omitempty"`
	// Backup and AsOf are those of Request.Export, whose JSON leaves them out.
	Backup bool   `json:",omitempty"`
	AsOf   string `json:",omitempty"`
}

var errProtocol = errors.New("the peer breaks the tunnel protocol")

func (h *header) append(b []byte) []byte {
	le := binary.LittleEndian
	b = le.AppendUint32(append(b, frameVersion, byte(h.op), h.status, h.flags), uint32(h.size))
	for _, v := range [...]uint64{h.id, uint64(h.off), uint64(h.n), h.at.Epoch.Counter} {
		b = le.AppendUint64(b, v)
	}
	return le.AppendUint64(append(b, h.at.Epoch.Server[:]...), uint64(h.at.Seq))
}

func parseHeader(b []byte) (header, error) {
	le := binary.LittleEndian
	size := le.Uint32(b[4:])
	h := header{op: op(b[1]), status: b[2], flags: b[3], size: int(size), id: le.Uint64(b[8:]), off: int64(le.Uint64(b[16:])), n: int64(le.Uint64(b[24:]))}
	h.at = epochs.Point{Epoch: record.Epoch{Counter: le.Uint64(b[32:]), Server: record.ServerID(b[40:48])}, Seq: record.Seq(le.Uint64(b[48:]))}
	if b[0] != frameVersion || size > nbd.MaxPayloadDefault || h.off < 0 || h.n < 0 ||
		h.op == opRead && h.n > nbd.MaxPayloadDefault || h.op == opWrite && !h.holdsWrite() || h.op == opPing && size != 0 {
		return h, fmt.Errorf("%w: header % x", errProtocol, b)
	}
	return h, nil
}

func (h *header) codec() record.Codec { return record.Codec(h.flags >> codecShift) }

// holdsWrite reports whether the payload has a size that suits a write of h.n bytes.
func (h *header) holdsWrite() bool {
	if h.codec() == record.CodecNone {
		return h.n == int64(h.size)
	}
	return int64(h.size) < h.n && h.n <= nbd.MaxPayloadDefault
}

// statuses maps a reply's status byte to the error that it stands for. Add new errors only at the end, because the
// index is sent between servers.
var statuses = []error{nil, volume.ErrSuperseded, volume.ErrDiverged, nbd.ErrHang, nbd.ErrUnknownExport, nbd.ErrNotPermitted,
	nbd.ErrTLSRequired, syscall.EPERM, syscall.ENOSPC, syscall.EINVAL, syscall.EIO}

func statusOf(err error) uint8 {
	if endsUpstream(err) {
		err = errors.Join(err, nbd.ErrHang)
	}
	err = errors.Join(err, syscall.EIO)
	i := 1
	for !errors.Is(err, statuses[i]) {
		i++
	}
	return uint8(i)
}

// memberError is an error that a member has sent.
type memberError struct {
	status uint8
	text   string
}

func (e *memberError) Error() string { return e.text }

// Unwrap returns the error that the status stands for. An unknown status, from a newer version, becomes nbd.ErrHang, so
// that the door tries another member.
func (e *memberError) Unwrap() error {
	if int(e.status) >= len(statuses) {
		return nbd.ErrHang
	}
	return statuses[e.status]
}

// endsUpstream reports whether err means that the upstream has ended. The request must then be retried on another
// upstream, and the client must not see err.
func endsUpstream(err error) bool {
	return err != nil && (errors.Is(err, nbd.ErrHang) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded))
}

type frame struct {
	header
	payload []byte
	isData  bool  // payload is a volume's data, which may be compressed
	cost    int64 // in a reply: the bytes that the request holds of the tunnel's quota at the member
}

// stream is one end of a tunnel. One goroutine receives, one runs runSender, and any may send.
type stream struct {
	conn   net.Conn
	ctx    context.Context // the tunnel's lifetime
	cancel context.CancelCauseFunc
	in     *bufio.Reader
	head   [headerBytes]byte // the receiving goroutine's buffer for a header
	wake   chan struct{}
	gauge  *peer.Gauge

	check func([]frame) error // called before each batch is written; an error ends the stream; may be nil
	sent  func(*frame)        // called after each frame is written; may be nil

	// writing is a lock that guards out and batch, and is held while payloads are in use. It is not a mutex, because
	// waiting for a mutex stops a simulator's clock.
	writing chan struct{}
	out     *bufio.Writer
	batch   []frame

	mu    sync.Mutex
	queue []frame // bounded by the requests in flight
}

// bufferingConn is a connection that may have bytes at hand without reading its socket, as TLS does.
type bufferingConn interface {
	// BeforeSocketRead reports whether the connection will call f before each read of its socket.
	BeforeSocketRead(f func()) bool
}

// newStream returns a stream on conn. conn is closed when the stream is cancelled or ctx ends. The receiving goroutine
// calls beforeWait whenever it has used up the bytes at hand, even in the middle of a frame. So that goroutine can
// gather its results into batches, and yet never holds one back while it waits for the peer.
func newStream(ctx context.Context, conn net.Conn, beforeWait func()) *stream {
	in := &timedReader{conn: conn}
	if buffering, ok := conn.(bufferingConn); !ok || !buffering.BeforeSocketRead(beforeWait) {
		in.beforeRead = beforeWait
	}
	s := &stream{
		conn: conn, in: bufio.NewReaderSize(in, bufferBytes), out: bufio.NewWriterSize(conn, bufferBytes),
		wake: make(chan struct{}, 1), writing: make(chan struct{}, 1), gauge: peer.NewGauge(conn),
	}
	s.ctx, s.cancel = context.WithCancelCause(ctx)
	context.AfterFunc(s.ctx, func() { conn.Close() })
	return s
}

// timedReader is a reader that fails after silenceMax without data, or up to a second earlier. It moves the read
// deadline at most once a second, because that is costly and TLS returns only 16 KiB per call.
type timedReader struct {
	conn       net.Conn
	moved      time.Time
	beforeRead func() // may be nil
}

func (r *timedReader) Read(p []byte) (int, error) {
	if r.beforeRead != nil {
		r.beforeRead()
	}
	if time.Since(r.moved) >= time.Second {
		r.moved = time.Now()
		if err := r.conn.SetReadDeadline(r.moved.Add(silenceMax)); err != nil {
			return 0, err
		}
	}
	return r.conn.Read(p)
}

// receive returns the next header. The caller reads its payload from s.in.
func (s *stream) receive() (header, error) {
	for {
		if _, err := io.ReadFull(s.in, s.head[:]); err != nil {
			return header{}, err
		}
		h, err := parseHeader(s.head[:])
		if err != nil || h.op != opPing {
			return h, err
		}
	}
}

// readPayload fills p with the payload of the frame whose header is h, uncompressed.
func (s *stream) readPayload(h *header, p []byte) error {
	if h.codec() == record.CodecNone {
		_, err := io.ReadFull(s.in, p)
		return err
	}
	stored := record.Alloc(h.size)
	defer record.Free(stored)
	if _, err := io.ReadFull(s.in, stored); err != nil {
		return err
	}
	if _, err := record.Unpack(p[:0], h.codec(), stored, len(p)); err != nil {
		return fmt.Errorf("%w: %v", errProtocol, err)
	}
	return nil
}

// push queues a frame for the next flush.
func (s *stream) push(f frame) {
	s.mu.Lock()
	s.queue = append(s.queue, f)
	s.mu.Unlock()
}

// send queues a frame, and wakes runSender to write it. It never blocks.
func (s *stream) send(f frame) {
	s.push(f)
	clock.Signal(s.wake)
}

// runSender writes the queued frames until the stream ends. After it returns, no payload is in use.
func (s *stream) runSender() {
	ping := time.NewTicker(pingEvery)
	defer ping.Stop()
	for ended := false; !ended; {
		select {
		case <-s.ctx.Done():
			ended = true
		case <-ping.C:
			s.push(frame{header: header{op: opPing}})
		case <-s.wake:
		}
		s.writing <- struct{}{}
		s.flushLocked()
		<-s.writing
	}
}

// flushNow writes the queued frames in the caller's goroutine, unless another goroutine is already writing. That saves
// small frames the switch to the sender's thread.
func (s *stream) flushNow() {
	select {
	case s.writing <- struct{}{}:
	default:
		clock.Signal(s.wake)
		return
	}
	defer func() { <-s.writing }()
	// Bound the write, because the caller may be the goroutine that detects a silent peer.
	_ = s.conn.SetWriteDeadline(time.Now().Add(silenceMax))
	s.flushLocked()
	_ = s.conn.SetWriteDeadline(time.Time{}) // setting a deadline fails only if the connection is closed
}

// flushLocked writes the queued frames in one batch. A failure ends the stream.
func (s *stream) flushLocked() {
	s.mu.Lock()
	s.batch, s.queue = s.queue, s.batch[:0]
	s.mu.Unlock()
	defer clear(s.batch)
	if s.check != nil {
		if err := s.check(s.batch); err != nil {
			s.cancel(err)
		}
	}
	if s.ctx.Err() != nil {
		return // write nothing, because the payload buffers may have been reused by now
	}
	for i := range s.batch {
		f := &s.batch[i]
		s.write(f)
		if s.sent != nil {
			s.sent(f)
		}
	}
	if err := s.out.Flush(); err != nil {
		s.cancel(err)
	}
	s.gauge.Sample(0)
}

// write adds a frame to s.out, whose Flush returns any error.
func (s *stream) write(f *frame) {
	codec, stored := record.CodecNone, f.payload
	if f.isData {
		codec, stored = record.PackUpTo(f.payload, record.CodecFor(s.gauge.Wait(), len(f.payload)))
	}
	h := f.header
	h.flags |= flagUnpacks | uint8(codec)<<codecShift
	h.size = len(stored)
	_, _ = s.out.Write(h.append(s.out.AvailableBuffer()))
	_, _ = s.out.Write(stored)
	if codec != record.CodecNone {
		record.Free(stored)
	}
	if len(f.payload) >= bufferBytes {
		s.gauge.Sample(0) // a batch of such frames takes long
	}
}
