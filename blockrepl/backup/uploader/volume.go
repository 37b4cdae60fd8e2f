// Package uploader sends a running volume to the archive: its committed records, periodic bases (full backups)
// and its description. Package archive has the format and the stores.
//
// One in-sync server sends. The master names it: the in-sync slave with the lowest ID first, the next one if that
// reports a failure or does not answer, and itself last. Two concurrent senders merely store some records twice.
//
//	tailer.go             plugs into a volume
//	peers.go              the calls between servers
//	service.go            the settings, which a reload may change
//	archiver.go           the rounds of uploading, and the order of senders
//	sender.go             what the other servers learn from the sender
//	heartbeat.go          the server's sign of life, for all its volumes
//	base.go               copies what has changed in the image when a base is due
//	audit.go              checks that the newest state is restorable
//	audit_demands.go      runs an audit for `backup wait`
//	slots.go              queues the volumes for bases and for those audits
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
//	count.go              counts the space that the projects' backups take
//	pause.go              pauses the uploads of a project beyond its bound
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
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Snapshot is a named snapshot.
type Snapshot struct {
	archive.Snapshot
	Lost bool // no server has its content
}

// Host holds the parts of the server that an Archiver uses.
type Host struct {
	Cluster       string
	Self          record.ServerID
	Service       *Service
	Jobs          *jobs.Runner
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
