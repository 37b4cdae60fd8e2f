package replica

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/promotion"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Effects collects the work requested by one or more Steps. The shell carries out each list in order, Stores
// first, and then calls Reset. No message depends on a Store of the same Effects being durable: such messages
// are emitted after Stored.
type Effects struct {
	Stores  []saved.Store
	Sends   []Send
	Streams []Stream
	// Turn is not nil if writes wait for room in the links.
	Turn *Turn
	// Apply is the number of the last record that the shell may write to the image, in order. Zero means no change. The
	// records through Apply are durable here and committed.
	Apply record.Seq
	// SyncImage asks for an image fsync once everything through this number is
	// applied (end of a resync or of a graceful stop); zero: no.
	SyncImage record.Seq
	// Trim is the number of the last record that the shell may delete from the journal. Zero means no change.
	Trim record.Seq
	// Complete lists the clients' operations that the shell must answer now.
	Complete []Completion
	// Reads are the IDs of Read events that may look at the image now.
	Reads []uint64
	// Abort are clients' connections to be closed without a reply.
	Abort []Abort
	// CloseLinks are sessions to be closed, for Reason.
	CloseLinks []CloseLink
	Lookups    []Lookup
	// Resync is non-nil when the copying of extents must start, restart or stop.
	Resync *ResyncTask
	// Fail is non-nil when this server cannot continue. The shell treats it like a failure it detected
	// itself.
	Fail    *Failed
	Results []Result
	Notes   []Note
	// Wake is the latest time at which the shell must send the next Tick. Zero means the regular interval.
	Wake Time
}

// Lookup asks the shell for the header checksum of a journal record, and is answered by the event Looked. If the record
// is gone, the next record's Prev supplies the checksum.
type Lookup struct {
	Seq record.Seq
	// Mend asks the shell to fetch record Seq and the next record from peers, if both are damaged here.
	Mend bool
	// Borrow is set if the record is older than the start of this journal. The shell then asks the servers in sync for
	// the checksum, and later streams their records to the slave.
	Borrow bool
}

// Reset empties e for reuse.
func (e *Effects) Reset() {
	clear(e.Stores)
	clear(e.Sends)
	clear(e.Complete)
	*e = Effects{
		Stores: e.Stores[:0], Sends: e.Sends[:0], Streams: e.Streams[:0],
		Complete: e.Complete[:0], Reads: e.Reads[:0], Abort: e.Abort[:0],
		CloseLinks: e.CloseLinks[:0], Lookups: e.Lookups[:0],
		Results: e.Results[:0], Notes: e.Notes[:0],
	}
}

// Send is one message.
type Send struct {
	To      record.ServerID
	Session uint64
	Msg     wire.Message
}

// Stream tells a session's sender to send records From..End as fast as the link allows, in Append frames that carry
// Epoch and the current commit number and floor. If From is zero, the sender continues from its cursor.
type Stream struct {
	To        record.ServerID
	Session   uint64
	Epoch     record.Epoch
	From, End record.Seq
}

// Completion answers one operation. A nil Err means that it is committed.
type Completion struct {
	Op  *Op
	Err error
	// After is nonzero for a no-op that got no record. The operation is ordered after the record with that number
	// (idle.go).
	After record.Seq
}

// Abort closes a client's connection without a reply.
type Abort struct {
	Conn   uint64
	Reason health.Reason
}

// CloseLink ends a session.
type CloseLink struct {
	Peer    record.ServerID
	Session uint64
	Reason  health.Reason
}

// ResyncTask starts copying the image from server To at offset From, or stops the copy if Stop is set.
type ResyncTask struct {
	ID      uint64 // ResyncProgress quotes it; no later task has the same ID
	To      record.ServerID
	Session uint64
	Epoch   record.Epoch
	From    int64
	Size    int64 // size in bytes that the image must have before the copy starts
	High    record.Seq
	Base    record.Seq   // the journal records above this number are replayed after the copy
	Known   *saved.Known // the earlier state that the image holds; nil if every block must be compared
	Stop    bool
}

// Result answers a command event.
type Result struct {
	ID           uint64
	Err          error                // nil on success, else an error from errors.go
	Why          []health.Reason      // reasons for a failure, or remarks on a success
	Report       *promotion.Report    // set for Promote and Resolve
	Precondition writers.Precondition // set for Confirm: the state against which the command makes its checks
	Frozen       time.Duration        // set for Thaw: how long the freeze held writes back
}

// Note is one log line for the operator, about a state change.
type Note struct {
	Text string // one of the constants in note.go
	Args []any  // slog key-value pairs; []Reason and []Advice among the values are for package explain
	Warn bool
}
