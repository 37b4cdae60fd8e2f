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
	// First is the server that creates the volume, once all members are connected and none of them has ever had the
	// volume.
	First record.ServerID
	// Absent lists the members without which First creates the volume, each with its last known incarnation, if any.
	// Only the process that was asked to create a volume with a fresh UUID may list any. After a restart the list must
	// be empty, because those members may by then hold all that is left of the volume.
	Absent []roster.Server
	// Born is set if the volume is known to have been created. Even a blank server then takes part in no creation, other
	// than by Init, because clients would read zeroes in place of their data. It still votes and joins.
	Born bool
	// Staged is set if the image already holds the content that a clone or restored volume (wire.Prefilled) has before
	// its first record.
	Staged bool
	// Outside lists the cluster's servers that Create does not name. Membership changes, so they may hold the
	// volume, and First checks with them before creating it.
	Outside []record.ServerID
	// Await lists the servers that may already have the volume, until the first Await event replaces the list. While it
	// names any, this server does not create the volume.
	Await []record.ServerID
	// EpochsKept is how many entries of the epoch list survive pruning; 0 means 64.
	EpochsKept int
	// Linger is how long committed writes may gather before they are applied to the image, and how long the master may
	// delay their commit number. It applies only while nothing waits for them (linger.go). 0 applies them at once.
	Linger time.Duration
	// QuiesceAfter is how long a volume must be unused before it stops its timers and heartbeats (quiesce.go). 0 means
	// never.
	QuiesceAfter time.Duration
	// Imageless: this server opened no image of the volume, since it is a witness.
	Imageless bool
	// KeepsSnapshots is set if the shell (the code that runs this state machine) protects snapshots from moves and
	// resyncs. It then reports which servers have the snapshots, in the events Carried and Spare, and answers a Lookup
	// that has Borrow set (snapshots.go).
	KeepsSnapshots bool
	// Admit reserves room for a write of n bytes in the links to these servers, or returns false. The master then asks for
	// a Turn. Admit must not block, or keep the slice. If it is nil, the links admit everything.
	Admit func(n int64, to []record.ServerID) bool
	// OpBase is a random base for operation IDs, so that they cannot collide with those of an earlier run.
	OpBase uint64
	// Say renders a reason for messages and the saved state. It must be pure and return "" for the zero
	// Reason. The default is Reason.String.
	Say func(health.Reason) string
}
