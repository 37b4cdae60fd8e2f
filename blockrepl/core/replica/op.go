package replica

import "github.com/blockrepl/blockrepl/journal/record"

// Op is one change, submitted by a local client or forwarded by a slave. The shell allocates local Ops and
// may embed them in its own requests. The unexported fields belong to the state machine.
type Op struct {
	Conn uint64         // the client's connection; 0 for the server's own change, or one that a slave forwarded
	Rec  *record.Record // unsealed: kind, extent, payload, codec, payload sum
	// ZeroAt is set for a trim whose extent already read as zeroes. It is the number of the last record that the image
	// held at that time, or 0 if nothing is known.
	ZeroAt record.Seq
	// Fence, if not 0, makes the operation only attach its client: it carries no change, and completes once the
	// connection is attached. The master refuses the attach if a competing attachment, even of the same client, began
	// at record Fence or later; see writers.MarkPayload.Fence.
	Fence record.Seq

	att  *attachment // nil for the server's own operations
	seq  record.Seq  // 0: not numbered as far as this server knows
	link uint64      // slave.link at the time it was forwarded

	command bool   // the change belongs to a local command, so it is never queued or resent (command.go)
	result  uint64 // the ID of the command to answer
}

// opKey names an operation of this server in the log.
type opKey struct{ attachment, operation uint64 }

func keyOf(rec *record.Record) opKey { return opKey{rec.Attachment, rec.Operation} }
