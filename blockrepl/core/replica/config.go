package replica

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Config is a replica's immutable configuration.
type Config struct {
	Self        record.ServerID
	Incarnation record.Incarnation
	// PeerTimeout is how long a peer may be silent. It also bounds the leases that this server grants or
	// trusts. It may differ between servers.
	PeerTimeout time.Duration
	// Create is the initial state of a new volume: Members (ascending), Size, OnDegraded, Shared, Keep, Name,
	// and a random UUID that is used if this server creates it.
	Create wire.State
	// First is the server that creates the volume when all members are there
	// and none has seen it.
	First record.ServerID
	// Absent lists the members that First creates the volume without, each in its last known incarnation or
	// none. Only the run that is asked to create a volume of a fresh UUID may have any: in a later run they may
	// hold all that is left of it.
	Absent []roster.Server
	// Staged: the image has the content that a wire.Prefilled volume has before its first record.
	Staged bool
	// Outside lists the cluster's servers that Create does not name. Membership changes, so they may hold the
	// volume, and First checks with them before creating it.
	Outside []record.ServerID
	// Await is the first value of the event Await.
	Await []record.ServerID
	// EpochsKept is how many entries of the epoch list survive pruning; 0 means 64.
	EpochsKept int
	// Linger is how long committed writes may gather before they are applied, and their commit number before
	// it is sent, while nothing waits for either (linger.go). 0 applies them at once.
	Linger time.Duration
	// QuiesceAfter is how long a volume must be unused before it rests (quiesce.go). 0: it never does.
	QuiesceAfter time.Duration
	// Imageless: this server opened no image of the volume, since it is a witness.
	Imageless bool
	// KeepsSnapshots: the shell sends Carried and Spare, and answers a Lookup with Borrow (snapshots.go).
	KeepsSnapshots bool
	// OpBase is a random base for operation IDs, so that they cannot collide with those of an earlier run.
	OpBase uint64
	// Say renders a reason for messages and the saved state. It must be pure and return "" for the zero
	// Reason. The default is Reason.String.
	Say func(health.Reason) string
}
