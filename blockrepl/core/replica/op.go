package replica

import "github.com/blockrepl/blockrepl/journal/record"

// Op is one change, submitted by a local client or forwarded by a slave. The shell allocates local Ops and
// may embed them in its own requests. The unexported fields belong to the state machine.
type Op struct {
	Conn uint64         // the client's connection; 0: the server's own, or a slave's
	Rec  *record.Record // unsealed: kind, extent, payload, codec, payload sum
	// ZeroAt is set for a trim whose extent read as zeroes in an image that held everything
	// through this number; 0: not known.
	ZeroAt record.Seq
	// Fence, if not 0, makes the operation a bare attach: it has no record, and completes once its connection has a
	// generation. See writers.MarkPayload.Fence.
	Fence record.Seq

	att  *attachment // nil for the server's own operations
	seq  record.Seq  // 0: not numbered as far as this server knows
	link uint64      // slave.link at the time it was forwarded

	command bool   // it is a local command's, and so is never queued or sent again (command.go)
	result  uint64 // the command to answer
}

// opKey names an operation of this server in the log.
type opKey struct{ attachment, operation uint64 }

func keyOf(rec *record.Record) opKey { return opKey{rec.Attachment, rec.Operation} }
