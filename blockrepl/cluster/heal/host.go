package heal

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/book"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Options configures a Healer.
type Options struct {
	ID          record.ServerID
	Door        bool // the server holds no volumes
	Host        Host
	Jobs        *jobs.Runner
	Relay       *relay.Relay
	Storage     Storage
	Lifecycle   *lifecycle.Volumes
	Book        *book.Book
	Pacer       *pacer.Server
	Data        string   // the data directory
	Disks       []string // a directory on each file system that a new member writes to
	Files       datadir.Files
	PeerTimeout time.Duration
	Clock       func() time.Duration // monotonic
	Rand        func() uint64
	Logger      *slog.Logger
}

// Settings are the options that can change while the server runs.
type Settings struct {
	Place map[string]string
	Tags  []string
	// MovesPerServer limits the moves that this server sends, and likewise those that it receives.
	// MovesPerCluster applies while this server is the arbiter. Zero selects the default.
	MovesPerServer, MovesPerCluster int
	// Overcommit is the limit of each disk that sets none; see placement.Disk.
	Overcommit float64
}

// Check validates the settings.
func (s Settings) Check() error {
	if s.MovesPerServer < 0 || s.MovesPerCluster < 0 {
		return fmt.Errorf("moves_per_server %d, moves_per_cluster %d: neither may be negative", s.MovesPerServer, s.MovesPerCluster)
	}
	if err := placement.CheckOvercommit(s.Overcommit); err != nil {
		return err
	}
	if err := placement.CheckPlace(s.Place); err != nil {
		return err
	}
	return placement.CheckTags(s.Tags)
}

// Host is the server that a Healer runs on.
type Host interface {
	// View returns the cluster's servers. It does not block.
	View() directory.View
	// Profile returns another server's profile from the directory, and ProfileChanged has this server's entered
	// there. Remembered enters one from a file of 0.2.0. None blocks.
	Profile(record.ServerID) Profile
	ProfileChanged()
	Remembered(record.ServerID, Profile)
	// Promote asks another server to become the master of the volume with that id.
	Promote(ctx context.Context, to record.ServerID, name string, id record.VolumeID) (client.PromoteReport, error)
	Volumes() []Volume
	// Unserved names the volumes that are on disk but not running.
	Unserved() []string
	// Load returns the server's load by its book and, if it can take no further volume, the reason. If volume is not
	// zero, the space of its former copy counts as free, and Load.Kept is set.
	Load(volume record.VolumeID) (load placement.Load, unfit string)
	Event(client.StateChange)
}

// Volume is a volume that runs on this server.
type Volume interface {
	lifecycle.Volume
	// DataBytes returns how much of the local image is allocated.
	DataBytes() int64
	Resyncing() *client.ResyncStatus
	// UnreadableFor returns the member whose resync is blocked by a read error of the local image, or zero.
	UnreadableFor() record.ServerID
	// Pinned returns why copies must not move automatically, or "".
	Pinned() string
	// MoveWaits returns why a planned move has not ended although its new member is in sync, or "". next is set if
	// the operator must act.
	MoveWaits() (why, next string)
	// Findings returns the differences that verify has found on the reachable copies of a roster.
	Findings(context.Context, *roster.Roster) (map[record.ServerID]*client.VerifyFinding, error)
	// RepairedLately returns those of the servers whose copy needed a repair a short while ago.
	RepairedLately(context.Context, []record.ServerID) []record.ServerID
	// Rotting returns, without blocking, the copies whose disks keep damaging blocks.
	Rotting() []record.ServerID
	// Vetted reports whether a planned move may copy the local image. If not, it starts the scrub that allows it.
	Vetted() bool

	CommandOnce(context.Context, func(id uint64) replica.Event) (replica.Result, error)
}
