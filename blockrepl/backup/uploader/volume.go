// Package uploader sends a running volume to the archive: its committed records, periodic bases (full backups)
// and its description. Package archive has the format and the stores.
//
// One in-sync server sends, and the servers do not negotiate which. The in-sync slave with the lowest ID goes
// first and the master last. The others watch the archive and take over if it falls behind. Two concurrent
// senders merely store some records twice.
//
//	service.go            the settings, which a reload may change
//	archiver.go           the rounds of uploading, and the order of senders
//	sender.go             what the other servers learn from the sender, and the base slot
//	heartbeat.go          the server's sign of life, for all its volumes
//	volume_heartbeats.go  a sign of life for each volume, for standbys of release 0.4.0
//	base.go               copies what has changed in the image when a base is due
//	audit.go              checks that the newest state is restorable
//	audit_demands.go      runs an audit for `backup wait`
//	proof.go              proves that the archive equals the volume; proof_snapshots.go does so for snapshots
//	measure.go            computes the volume's side of that proof
//	describe.go           keeps the description current
//	terms.go              adds the history of the volume's names to the description
//	snapshots.go          keeps the named snapshots restorable
//	retention.go          keeps the living backup under object lock
//	retention_removed.go  does the same for removed volumes
//	expired.go            reports the expired backups that are not deleted
//	readers.go            names this server's readers in their pins
//	clones.go             lets an unwritten clone share its origin's backup
//	holds.go              reports who keeps expired backups
//	expire_removed.go     deletes the expired backups of removed volumes
//	tampering.go          reports replaced and forged backups
//	removals.go           notes removed volumes
//	source.go             reads the journal and the image, and holds back trimming
//	status.go             measures the lag
//
// The package sees the running volume through Volume. Writes never wait for the archive.
package uploader

import (
	"context"
	"log/slog"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Volume is the running volume on this server.
type Volume interface {
	Name() string
	UUID() record.VolumeID
	// Roster returns the volume's roster (membership) without blocking, or nil before there is one.
	Roster() *roster.Roster
	// State returns the volume's committed record number, size and condition, without blocking.
	State() State
	StatusSoon(context.Context) (replica.Status, error)
	// Writers returns the clients that have attached to the volume. It maps each identity to the number of the record
	// that registered its newest attachment.
	Writers(context.Context) (map[string]record.Seq, error)
	// Restoring reports whether the volume holds only an unfinished restore.
	Restoring(context.Context) bool
	// Fills returns the volume's newest fills, or nil. A fill is the run of records that a rollback, restore or similar
	// command writes. The result is up to date with every committed record.
	Fills() *writers.Fills
	// Filling returns the kind of the unfinished fill, such as a rollback or restore, that is rewriting the volume, or
	// "".
	Filling() writers.FillKind
	// Spoiled returns the kind of fill, such as a rollback or restore, that was unfinished when the snapshot was taken,
	// or "". Such a snapshot mixes old and new content.
	Spoiled(name string, seq record.Seq) writers.FillKind
	// Suspect reports whether a scrub found that the local image may be damaged.
	Suspect() bool
	// AwaitsActivation reports whether the volume is a standby, or its activation has yet to commit.
	AwaitsActivation() bool
	// Succeeds returns the archived state at which the volume was activated as a standby, or nil.
	Succeeds() *archive.Origin
	// Standby returns the volume's state as a standby, or as a volume that has replaced another or was replaced. It is
	// nil for other volumes.
	Standby() *writers.Standby

	// Journal returns the volume's log. It is not nil once State.Created is set.
	Journal() *journal.Log
	Epochs() []wire.EpochStart
	// Records returns the records from..to, or at least the first of them.
	Records(from, to record.Seq, recordsMax int, bytesMax int64) ([]*record.Record, error)
	// Borrow fetches the records from..to, or the first of them, from a peer. It returns resync.ErrNotKept if the peer
	// has trimmed them.
	Borrow(ctx context.Context, peer record.ServerID, from, to record.Seq, bytesMax int64) ([]*record.Record, error)

	// LastBreak returns the number of the newest break (writers.Break), and LastLoss that of the newest accepted loss.
	LastBreak() record.Seq
	LastLoss() record.Seq
	Breaks() writers.Breaks
	// ChangesSince opens the list of the blocks that have changed after a record.
	ChangesSince(epochs.Point) (*changes.View, error)
	// MembersCan reports whether every connected member with a copy runs a release that has the capability.
	MembersCan(wire.Capability) bool

	// Warn logs a rate-limited warning.
	Warn(text string, args ...any)
	// PostNote queues a note for the log and the events.
	PostNote(*replica.Note)
	// BeginWork shows the progress of an operation in the volume's status.
	BeginWork(what string, total int64) *jobs.Job
}

// Snapshot is a named snapshot.
type Snapshot struct {
	archive.Snapshot
	Lost bool // no server has its content
}

// State holds the facts about a volume on this server that the Archiver needs.
type State struct {
	Created      bool   // the volume has a uuid
	Loading      bool   // an init or a restore is running, so the content is incomplete
	Consistent   bool   // the image is the state after some record
	ImageGen     uint64 // grows whenever anything but a record changes the image
	Committed    record.Seq
	Size         int64 // in bytes
	WrittenBytes int64 // written by clients since the volume was opened
}

// Host holds the parts of the server that an Archiver uses.
type Host struct {
	Cluster       string
	Self          record.ServerID
	Service       *Service
	Jobs          *jobs.Runner
	Disk          *journal.Journal
	Image         *image.Image
	Applier       *apply.Applier
	SnapshotStore *snapshot.Store // nil if it could not be opened
	PointInTime   *pointintime.Service
	Gate          *pacer.Gate // slows the copying of bases in favor of clients; may be nil
	KeepBytes     int64       // limits the journal's bytes kept for the archive, until the first round reads the volume's own limit
	Wall          func() time.Time
	Logger        *slog.Logger

	// Has reports whether this server has the volume with that uuid.
	Has func(record.VolumeID) bool
	// Recheck has all copies compare some extents, and reports whether this server's copy has held up.
	Recheck func(context.Context, []record.Extent) (bool, error)
}
