package volume

import (
	"cmp"
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/logmerge"
	"github.com/blockrepl/blockrepl/blockrepl/base/memory"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/link/scrub"
	"github.com/blockrepl/blockrepl/blockrepl/report/events"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Config is the part of a server's options that its volumes need. server.Options describes the fields.
type Config struct {
	Cluster                string
	ID                     record.ServerID
	DataDir, JournalDir    string
	WriteTwice, Door       bool
	Pool                   lvm.Name
	PeerTimeout, IOTimeout time.Duration
	Logger                 *slog.Logger
	Jobs                   *jobs.Runner // canceled when the server begins to stop
	Clock                  func() replica.Time
	Wall                   func() time.Time // the cluster's time
	Rand                   func() uint64
	Files                  datadir.Files
	OpenFile               func(image.Options) (*image.Image, error)
	QuiescentSweeps        int
	TinyVolumes            bool
	AfterStep              func(*replica.Replica)
}

// Host has the volumes of one server, and everything that they share. The server fills in the exported fields as it
// starts: Links before Start, and the others before Open. They do not change afterwards.
type Host struct {
	packers  atomic.Int32  // the goroutines that compress writes; see conn_pack.go
	received *memory.Meter // see inbox.go

	Config
	Began        replica.Time // when the server started
	Data         *datadir.Dir
	Events       *events.Log
	Stores       *stores.Set
	Journal      *journal.Journal // of the data directory; it has the name and the roster of every volume
	Ring         *apply.Budget
	Space        *space.Watch
	LVM          *lvm.Store
	Disks        *disks.Set
	Reservations *reservation.Ledger
	Rescuer      *disks.Rescuer
	Pacer        *pacer.Server
	Relay        *relay.Relay
	Links        *peer.Links
	Catalog      Catalog
	Quotas       Quotas

	// Sections returns the [[volume]] sections of the current configuration.
	Sections func() []datadir.Volume
	// JudgeSection returns the servers that a [[volume]] section does not list, and the servers that must answer before
	// the section creates its volume.
	JudgeSection func(*Options) (outside, await []record.ServerID)
	// Group returns the volumes of a group, as the cluster's directory lists them.
	Group func(name string) []directory.Volume
	// FetchLimit returns how many volumes may fetch snapshots at a time.
	FetchLimit func() int
	// NewTailer, if set, returns the Tailer of a volume that opens with an image.
	NewTailer func(Tailed) Tailer

	// Logs indexes the journal's logs by volume name, as they were when the configuration was last read.
	Logs atomic.Pointer[datadir.FoundLogs]
	// Running ends when the server begins to stop. It is for background work that may open or add volumes.
	Running context.Context

	groupSnapshot atomic.Pointer[GroupSnapshotFunc] // nil until OnGroupSnapshot

	set          atomic.Pointer[volumeSet]    // changed by Links.Exchange only
	rollback     atomic.Pointer[RollbackFunc] // nil until OnRollback
	full         fullDisks
	lookups      disks.Lookups
	lastFree     sync.Map // int64 by directory; see lookAt
	lastStat     sync.Map // the id of the file system by directory; see lookAt
	files        fileWatch
	fileCheckJob *jobs.Job // runs checkFiles
	suspects     []string  // the files that the last run of checkFiles did not find; owned by it
	warnings     logmerge.Merger

	// These limit how many volumes transfer snapshots, or scrub, at a time.
	snapshotTransfers transfer.Limiter
	scrubSlots        *scrub.Slots

	awake   awake
	lasting *jobs.Runner // runs the jobs that must continue after the volumes have stopped; nil before Start
}

// Catalog is the server's list of its volumes, including the removed ones. lifecycle.Volumes implements it.
type Catalog interface {
	Has(record.VolumeID) bool
	Entries() []datadir.Entry
	Removed() []datadir.Entry
	// Changed reports that a volume has started or stopped, or that its roster, size or master has changed. It does not block.
	Changed(record.VolumeID)
	// Locked runs f while no command changes the volume of that name.
	Locked(ctx context.Context, name string, f func() error) error
	// Meet asks a peer whether its volume with that id is the volume that a [[volume]] section is about to create here.
	Meet(ctx context.Context, name string, id record.VolumeID, from record.ServerID, role roster.Role) (same bool, err error)
}

// NewHost returns a Host without volumes. It opens nothing.
func NewHost(c Config, r *relay.Relay) *Host {
	h := &Host{Config: c, Relay: r, received: memory.NewMeter(memory.Received), scrubSlots: scrub.NewSlots()}
	h.Running = c.Jobs.Context()
	h.LVM = lvm.New(c.Pool, h.ImageDir(), c.Cluster, c.ID.String())
	h.Pacer = pacer.NewServer(h.Monotonic)
	h.serveRoutes()
	return h
}

// Monotonic returns the reading of Clock as a duration.
func (h *Host) Monotonic() time.Duration { return time.Duration(h.Clock()) }

// Emit adds an event to the server's event log.
func (h *Host) Emit(e client.StateChange) { h.Events.Add(e) }

// RecordsDir returns the directory with the journal's files.
func (h *Host) RecordsDir() string { return datadir.RecordsDir(h.DataDir, h.JournalDir) }

// JournalHome returns the configured directory that holds the journal.
func (h *Host) JournalHome() string {
	return cmp.Or(datadir.OwnJournalDir(h.DataDir, h.JournalDir), h.DataDir)
}

// ImageDir returns the directory with the images, or with the links to them.
func (h *Host) ImageDir() string { return filepath.Dir(datadir.ImageFile(h.DataDir, "")) }

// Known returns the set of the cluster's servers.
func (h *Host) Known() map[record.ServerID]bool {
	known := map[record.ServerID]bool{h.ID: true}
	for _, id := range h.Links.Others() {
		known[id] = true
	}
	return known
}

// FindLogs finds the logs of the configuration's volumes by name.
func (h *Host) FindLogs(log *slog.Logger) (*datadir.FoundLogs, error) {
	return datadir.FindLogs(h.Journal, h.Sections(), h.Catalog.Has, log)
}

// Had reports whether the journal has the volume, running or not. A file at the image's path is then that volume's image.
func (h *Host) Had(id record.VolumeID) bool {
	has, _ := h.Journal.Has(id) // an error is reported when the volume is opened
	return has
}

// SavedState returns a volume's state from the journal. It returns the zero State if the journal has none, or is
// damaged.
func (h *Host) SavedState(id record.VolumeID) wire.State {
	log, err := h.Journal.Log(id)
	if err != nil {
		return wire.State{}
	}
	hard, ok, err := datadir.LoadHard(log)
	if !ok || err != nil {
		return wire.State{}
	}
	return hard.State
}

// LastRoster returns a volume's roster from the journal, or nil.
func (h *Host) LastRoster(id record.VolumeID) *roster.Roster {
	if !h.Had(id) {
		return nil
	}
	if st := h.SavedState(id); !st.IsZero() {
		return &st.Roster
	}
	return nil
}

// RenewIncarnation gives this server a new incarnation in a stopped volume, so that it has no vote until a master admits
// it again (rule M10). It does nothing if the journal has any state of the volume.
func (h *Host) RenewIncarnation(id record.VolumeID) error {
	log, err := h.Journal.Log(id)
	if err != nil {
		return err
	}
	if _, stored, err := datadir.LoadHard(log); stored || err != nil {
		return err
	}
	blank := saved.Hard{Life: h.Rand() | 1}
	p, err := log.Write(journal.Batch{Meta: datadir.MetaOps(&saved.Store{Hard: &blank}), Urgent: true})
	if err != nil {
		return err
	}
	return p.Wait()
}

// DropRecords deletes a stopped volume's logs, checksums and record of changes.
func (h *Host) DropRecords(id record.VolumeID) error { return h.Stores.Drop(id) }
