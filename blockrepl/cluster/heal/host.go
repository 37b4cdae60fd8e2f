package heal

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/book"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Options configures a Healer.
type Options struct {
	ID          record.ServerID
	Door        bool // the server holds no volumes
	Host        Host
	Storage     Storage
	Lifecycle   *lifecycle.Volumes
	Book        *book.Book
	Data        string   // the data directory
	Disks       []string // a directory on each file system that a new member writes to
	Files       datadir.Files
	PeerTimeout time.Duration
	Clock       func() time.Duration // monotonic
	Rand        func() uint64
	Logger      *slog.Logger
	// Redundant, if not nil, reports whether the directory has all that a peer could say about the volumes.
	Redundant func(peer record.ServerID, volumes []record.VolumeID) bool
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
	// Links returns an entry for every other server of the cluster. It does not block.
	Links() map[record.ServerID]LinkState
	// Profile returns another server's profile from the directory, and ProfileChanged has this server's entered
	// there. Announced and Remembered enter what a peer of 0.2.0 has sent, and what a file of 0.2.0 holds. None blocks.
	Profile(record.ServerID) Profile
	ProfileChanged()
	Announced(record.ServerID, Profile)
	Remembered(record.ServerID, Profile)
	// Ask sends a request to the Healer of another server.
	Ask(ctx context.Context, to record.ServerID, q Request) (Reply, error)
	// Promote asks another server to become the master of the volume with that id.
	Promote(ctx context.Context, to record.ServerID, name string, id record.VolumeID) (client.PromoteReport, error)
	Volumes() []Volume
	// Unserved names the volumes that are on disk but not running.
	Unserved() []string
	// Entry returns a volume's catalog entry, which outlasts its removal.
	Entry(record.VolumeID) (datadir.Entry, bool)
	// Load returns the server's load by its book and, if it can take no further volume, the reason. If volume is not
	// zero, the space of its former copy counts as free, and Load.Kept is set.
	Load(volume record.VolumeID) (load placement.Load, unfit string)
	// Evict stops the local copy and keeps it as a removed volume. It fails while the members need one of its snapshots.
	Evict(context.Context, Volume) error
	// Go runs f in a goroutine that the server waits for, unless the server is stopping.
	Go(f func(context.Context))
	Event(client.StateChange)
}

// LinkState is the connection to another server.
type LinkState struct {
	Session uint64 // 0: down
	Mute    string // why it carries no requests of this package, or ""
}

// The values of Link.Mute.
const (
	MuteOld   = "older version"
	MutePlain = "link without TLS"
)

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
