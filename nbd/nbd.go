package nbd

import (
	"context"
	"errors"
)

// Exports decides which exports a client sees and opens. The program implements it; its methods are called
// concurrently, one call at a time for each connection, and may block until ctx ends (when the client goes
// away).
type Exports interface {
	// List returns the names this client may see.
	List(ctx context.Context, c *Client) ([]string, error)
	// Describe returns an export's Info without opening the export. It is called for NBD_OPT_INFO and for the
	// negotiation of metadata contexts.
	Describe(ctx context.Context, c *Client, name string) (Info, error)
	// Open opens an export for NBD_OPT_GO or NBD_OPT_EXPORT_NAME. The Info is sent to the client, and the connection
	// then uses the Disk until it calls Close. Open may return ErrUnknownExport, ErrNotPermitted, ErrTLSRequired or
	// ErrHang. Any other error is logged, and the client is told that the export is not available.
	Open(ctx context.Context, c *Client, name string) (Disk, Info, error)
}

// Info describes an export. The zero value of each size means its default.
type Info struct {
	Name        string // canonical name, sent to clients that ask; "" = the name the client used
	Description string // human-readable; sent to clients that ask
	Size        int64  // bytes

	ReadOnly   bool // writes are refused with EPERM before they reach the disk
	Rotational bool // a hint for the client's scheduler
	MultiConn  bool // a flush on one connection covers the completed writes of all connections
	FastZero   bool // OpZero with FastZero set is answered at once: done, or ENOTSUP with nothing changed
	// WriteThrough is set if every change is on stable storage when its Done is called. The server then answers
	// a flush at once, and never calls Disk.Flush.
	WriteThrough bool
	// AsksGone is set if the disk checks Client.Gone itself before a change takes effect. Otherwise the
	// server checks before each Submit, at one system call per change.
	AsksGone bool

	MinBlock       uint32 // power of two; 0 = 1. Requests that are not aligned to it get EINVAL
	PreferredBlock uint32 // power of two, at least 512; 0 = 4096
	MaxPayload     uint32 // longest READ or WRITE in bytes; 0 = MaxPayloadDefault, and never more than that
}

// Disk is one open export as one connection sees it. Every method but Close is called concurrently. Ranges passed in are
// inside the export and not empty.
//
// An error is answered with the errno it wraps (EPERM, ENOSPC, EINVAL, ENOMEM, ENOTSUP where that is allowed, else EIO);
// see Errno. ErrHang and the errors of a finished context are never answered: the connection is closed without a reply,
// and the client sends the request again elsewhere.
type Disk interface {
	// ReadAt fills p. It may block until ctx ends.
	ReadAt(ctx context.Context, p []byte, off int64) error
	// Alloc returns a buffer of n bytes for the payload of one write. Submit hands the buffer back to the disk, so the
	// disk may reserve space in front of it for its own header and avoid a copy. Alloc must not wait.
	Alloc(n int) []byte
	// Free releases a buffer from Alloc that is not submitted: the request was refused or the connection cut.
	Free(p []byte)
	// Submit starts a write, trim or zero and returns at once or after back-pressure. w.Done is called
	// exactly once, from any goroutine, perhaps before Submit returns; after that the disk must not touch w.
	// ctx is the connection's: when it ends the reply is no longer needed, so Submit must return and Done
	// follow soon. While Submit waits the connection reads no further request.
	Submit(ctx context.Context, w *Write)
	// Flush makes durable every write whose Done was called before Flush. It covers the writes of this connection and,
	// with Info.MultiConn, those of all this server's connections to the export.
	Flush(ctx context.Context) error
	// Cache is a hint that the range will be read.
	Cache(ctx context.Context, off, n int64) error
	// Extents describes [off, off+n) from its beginning with at most max extents; it may stop early.
	Extents(ctx context.Context, off, n int64, max int) ([]Extent, error)
	// Close is the last call, after all requests have ended.
	Close() error
}

// NowReader is an optional interface of Disk for non-blocking reads.
type NowReader interface {
	// ReadNow fills p if that is possible without waiting (page cache, lease held) and else reports false,
	// leaving p undefined; the server may try once more, and then uses ReadAt. It runs in the goroutine that reads
	// the connection, so it delays all later requests.
	ReadNow(p []byte, off int64) (done bool, err error)
}

// ReadStarter is an optional interface of Disk for reads that wait for another host. It saves the server a goroutine
// for each such read.
type ReadStarter interface {
	// Distant reports whether the next read should use StartRead.
	Distant() bool
	// StartRead begins to fill p, and returns without waiting. It calls done exactly once when the read has ended,
	// under the same rules as Write.Done.
	StartRead(p []byte, off int64, done func(error))
}

// ReadBatcher is an optional interface of a ReadStarter. It lets small reads travel in batches in both directions,
// without waking another goroutine for each read.
type ReadBatcher interface {
	// QueueRead is like StartRead, but the disk may hold the read back until SendReads. The server in turn holds the
	// reply back after done, so the disk must call sendReplies after done, at the latest before it waits for anything.
	// sendReplies never blocks, and one call sends all of the connection's replies.
	QueueRead(p []byte, off int64, done func(error), sendReplies func())
	// SendReads starts the queued reads. The server calls it before it waits for anything.
	SendReads()
}

// Grower is an optional interface of Disk for an export that grows while in use.
type Grower interface {
	// SizeNow returns the export's current size. It is called for a request beyond the size known to the
	// connection, and may block until ctx ends, which delays later requests too. An error closes the
	// connection without a reply.
	SizeNow(ctx context.Context) (int64, error)
}

// Leaver is an optional interface of Disk that is notified when a client detaches cleanly, and so will not
// reconnect.
type Leaver interface {
	// Leave is called on NBD_CMD_DISC, before Close. It must not block.
	Leave()
}

// Op is the operation of a Write.
type Op uint8

// The operations of a Write; zero is none.
const (
	OpWrite Op = iota + 1 // Data to [Off, Off+Len)
	OpTrim                // the range is no longer needed; it may read back as anything
	OpZero                // the range reads back as zeroes
)

// String names the operation as the protocol does.
func (o Op) String() string {
	switch o {
	case OpWrite:
		return "write"
	case OpTrim:
		return "trim"
	case OpZero:
		return "write zeroes"
	}
	return "none"
}

// Write is one change of the disk. The server owns and reuses it: a disk may read it between Submit and the call of Done.
type Write struct {
	Op       Op
	Off, Len int64
	Data     []byte // Len bytes for OpWrite, from Alloc; owned by the disk
	FUA      bool   // Done only when the change is on stable storage
	NoHole   bool   // OpZero: keep the space allocated
	FastZero bool   // OpZero: fail with ENOTSUP, changing nothing, unless faster than writing
	Cookie   uint64 // the client's id for the request, read as big-endian
	// Done ends the request. nil is success; for errors see Disk. Never blocks.
	Done func(error)
}

// Extent is a run of bytes of one kind, following the previous one.
type Extent struct {
	Len  int64
	Hole bool // not allocated
	Zero bool // reads as zeroes
}

// Errors that Exports and Disk may return, and errors that end a connection.
var (
	// ErrUnknownExport refuses an export that does not exist, or that this client may not see.
	ErrUnknownExport = errors.New("no such export")
	// ErrNotPermitted refuses an export that the client may know of, but may not use now. The text of the error that
	// wraps it is sent to the client.
	ErrNotPermitted = errors.New("not permitted")
	// ErrTLSRequired refuses an export that is served only under TLS.
	ErrTLSRequired = errors.New("TLS required")
	// ErrHang closes the connection without a reply. A program returns it while it stops, fences a client or is
	// demoted. Any error reply would become an I/O error in the client's file system, whereas the client resends an
	// unanswered request.
	ErrHang = errors.New("close the connection without a reply")

	// ErrPeerClosed ends a connection whose client has gone away.
	ErrPeerClosed = errors.New("the client closed the connection")
	// ErrProtocol ends a connection whose client has violated the NBD protocol.
	ErrProtocol = errors.New("protocol violation")
	// ErrStalled ends a connection whose client stopped in the middle of a message, or stopped reading replies.
	ErrStalled = errors.New("the client stalled")
	// ErrLimit ends or refuses a connection that exceeds one of the server's limits (see limits.go).
	ErrLimit = errors.New("limit reached")
	// ErrServerClosed is returned by Serve after Shutdown or Close.
	ErrServerClosed = errors.New("server closed")
)
