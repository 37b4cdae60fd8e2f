package peer

import (
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Volume is a link's view of a volume. Values must be comparable, and equal for the same volume. The methods
// are called concurrently.
type Volume interface {
	// Tag returns the number that identifies the volume in the frames of a link.
	Tag() uint64
	// Concerns reports whether the volume needs its link to a server even if that server does not ask for it.
	// It never blocks. Call Links.Reconsider when it becomes true.
	Concerns(record.ServerID) bool
	// MayHaveClients reports whether a client may be waiting for the volume, at any server. It is an estimate, which
	// only decides the order of failovers. It never blocks.
	MayHaveClients() bool
	// InSync returns the servers that writes wait for, as far as this server knows. The slice is read-only. It never
	// blocks.
	InSync() []roster.Server
	// Post queues an event, such as LinkUp or LinkDown, for the volume's loop. It never blocks.
	Post(replica.Event)
	// Receive handles a message from l. Nothing more is read from l until it returns.
	Receive(l *Link, m wire.Message)
	// Leaving returns the last message to send to peers on a clean shutdown.
	Leaving() *wire.Leaving
	// Warn writes a rate-limited line to the volume's log.
	Warn(text string, args ...any)

	// CatchUpDelay paces a peer's catch-up. It returns 0 if the records from next on may be sent to the peer now, or
	// else the time after which to ask again.
	CatchUpDelay(to record.ServerID, next record.Seq) time.Duration
	// Frame appends an epoch's records from..to to dst: at least one, and otherwise at most FrameRecords and
	// FrameBytes. It returns nil if they are unavailable; Restream or Stream then resumes. If own is true,
	// the caller owns the records and frees them after sending. Otherwise it calls their Release. ErrEpoch stops the
	// stream; any other error closes the link.
	Frame(dst []*record.Record, epoch record.Epoch, from, to record.Seq) (m *wire.Append, own bool, err error)
}

// ErrEpoch means that the volume follows another epoch, so a stream's numbers may refer to other records.
var ErrEpoch = errors.New("another epoch is followed")
