package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

var (
	// ErrExists is returned if the name is taken.
	ErrExists = errors.New("a volume of that name exists")
	// ErrNotFound is returned if no volume has the name.
	ErrNotFound = relay.ErrNotFound
	// ErrBadRequest is returned for an invalid request; a retry cannot succeed.
	ErrBadRequest = relay.ErrBadRequest
	// ErrInUse is returned if clients are, or may be, attached.
	ErrInUse = errors.New("refused")
	// ErrUnreachable is returned if a volume exists, but none of its servers answers. It wraps ErrNotFound.
	ErrUnreachable = fmt.Errorf("%w", ErrNotFound)
	// ErrIncomplete is returned if a change was decided, but has not been applied everywhere. The servers keep trying.
	ErrIncomplete = fmt.Errorf("%w", replica.ErrIncomplete)
	// ErrStopped is returned while the server shuts down. Either nothing was done, or the next start finishes
	// the change.
	ErrStopped = errors.New("the server stops")
)

// Server is the server that runs the volumes.
type Server interface {
	// Incarnation returns the last known identity of a peer's data directory, or zero.
	Incarnation(id record.ServerID) record.Incarnation

	// Volume and ByID return the running volume with that client-visible name or that uuid, or nil.
	Volume(name string) Volume
	ByID(id record.VolumeID) Volume
	Volumes() []Volume
	// MayAdd returns an error if the volume cannot be added. With again, the image may exist from before the data
	// directory was lost. MayAdd sets e's image to the one that a local [[volume]] section names, or to another name if
	// an empty image occupies the default.
	MayAdd(e *datadir.Entry, again bool) error
	// CheckSpace returns an error if the image's disk has too little free space.
	CheckSpace(e *datadir.Entry) error
	// AdmitNew returns an error if a new volume would exceed a limit that no flag overrides, such as a disk's
	// overcommit limit.
	AdmitNew(*datadir.Entry) error
	// MayDiscard returns an error while a volume may need this server's former copy. early means that the copy's
	// retention has not ended yet.
	MayDiscard(ctx context.Context, id record.VolumeID, early bool) error
	// HasHeadStart reports whether a new copy of the volume would begin with an image that is here already.
	HasHeadStart(record.VolumeID) bool
	// ImageOf returns the name of the running volume whose image is at path, or "".
	ImageOf(path string) string
	// TryImage returns an error unless a witness could open an image of e's size. Without overwrite, the image
	// must have no content. Calls do not overlap.
	TryImage(e *datadir.Entry, overwrite bool) error

	// StartVolume starts a volume. After any error but ErrStopped the volume is still registered, and shows as
	// failed.
	StartVolume(e *datadir.Entry) error
	// End stops a volume even if it is in use, and calls then before the server can shut down. It does
	// nothing and returns false if the server is already stopping.
	End(id record.VolumeID, then func(volume.Life)) bool
	// GiveWay stops a volume that a [[volume]] section has only begun to create, to free its name.
	GiveWay(name string)
	// Call makes a volume available to clients under the names in e.
	Call(e *datadir.Entry)
	// Had reports whether the journal has records of a volume, running or not.
	Had(id record.VolumeID) bool
	// LastRoster returns a volume's roster from the journal, or nil.
	LastRoster(id record.VolumeID) *roster.Roster
	// RenewIncarnation makes this server a stranger to the rosters of a volume of which the journal has no state.
	RenewIncarnation(id record.VolumeID) error
	// DropRecords deletes a stopped volume's data from the journal.
	DropRecords(id record.VolumeID) error
}

// Volume is a volume that runs on this server.
type Volume interface {
	Name() string
	ID() record.VolumeID // zero until the volume has been created
	// Entry builds a catalog entry from the volume's options, for a volume that a [[volume]] section created.
	Entry() datadir.Entry
	Life(ctx context.Context) (volume.Life, error)
	Clients() []string // names of the attached clients
	// Uses reports whether clients are attached under that name, or lost their connection and may reconnect
	// with it.
	Uses(name string) bool
	// Stayers returns the clients that use the volume whether or not they are connected.
	Stayers(ctx context.Context) ([]writers.Bar, error)
	// Legacy returns the bars for the next volume of a name, of which this volume has inherited the given ones.
	Legacy(ctx context.Context, inherited []writers.Bar) ([]writers.Bar, error)
	// ConnectedStayers returns the writable connections here of clients whose attachments outlast their connections.
	ConnectedStayers() []writers.Bar
	// HasWriterAt reports whether a client may be attached for writing at a server.
	HasWriterAt(ctx context.Context, server record.ServerID) bool
	// MayLeave returns an error while the members need a snapshot that only this former copy has.
	MayLeave(ctx context.Context) error
	// ScrubSoon schedules a comparison of the volume's copies.
	ScrubSoon()
	// State returns the volume's recent state, and does not block. The server calls Volumes.Changed when its Roster,
	// Size or Serving changes.
	State() volume.State
	// RenewLease has the master get a new lease, if its lease lapsed while the volume was quiescent.
	RenewLease(ctx context.Context)
	StatusSoon(context.Context) (replica.Status, error)
	// SetSettings changes the volume's settings, and returns when the members have accepted the change. It works only
	// on the master.
	SetSettings(ctx context.Context, changes roster.Settings) error
}

// Options configures Volumes.
type Options struct {
	ID          record.ServerID
	Server      Server
	Relay       *relay.Relay
	Jobs        *jobs.Runner
	Data        string // the data directory
	Catalog     *datadir.Catalog
	Directory   *dirsync.Directory
	Files       datadir.Files
	Images      Images
	Admission   Admission
	PeerTimeout time.Duration
	Wall        func() time.Time // for displayed timestamps
	Logger      *slog.Logger
	Emit        func(client.StateChange) // must not block
	// HasShare, unless it is nil, reports whether a share keeps a volume from being removed.
	HasShare func(record.VolumeID) bool
	// LockLeaving, unless it is nil, refuses if a volume that leaves a project has a share, and holds off new shares.
	LockLeaving func(ctx context.Context, force bool, project string, leaves func(*directory.Volume) bool) (unlock func(), err error)
	// CheckTeam, unless it is nil, refuses a new or undeleted volume whose project has used up its part of this server.
	CheckTeam func(context.Context, *datadir.Entry) error
	// CheckHolds, unless it is nil, refuses the removal of a volume whose snapshots the sender may not delete.
	CheckHolds func(ctx context.Context, id record.VolumeID, force bool) error
}

// Admission decides whether a volume may enter under a name, by a creation, a rename or an undeletion. v is the entry
// with that name. A refusal is a *directory.QuotaError.
type Admission interface {
	// CheckRoom judges by t alone, and CheckEntering by all that a majority has stored.
	CheckRoom(t *directory.Metadata, v directory.Volume) error
	CheckEntering(ctx context.Context, force bool, v directory.Volume) error
	// LockEntering is like CheckEntering, but keeps rival commands waiting until unlock is called.
	LockEntering(ctx context.Context, force bool, v directory.Volume) (unlock func(), err error)
	// Reserve keeps room for a volume in the state New, for directory.ClaimKept or until release is called.
	Reserve(ctx context.Context, force bool, v directory.Volume) (release func(), err error)
}

// Images handles the images whose path is a link to another place, such as one of the server's disks.
type Images interface {
	// Linked reports whether path is a link to one of the server's disks. It does not touch that disk.
	Linked(path string) bool
	// Discard deletes the image behind a link, and may delete the link. It leaves other files alone.
	Discard(path string) error
}

// Volumes manages the volumes of one server that were created, renamed or removed by command.
type Volumes struct {
	Options
	keeper *jobs.Job                   // the background job that reconciles local copies with the directory
	users  map[taskCause]*oldNameUsers // the keeper's pending work, each with the members that use a volume's old names
	seen   *directory.Metadata         // the directory at the keeper's last run; nil before the first
	// nextSweep is when the keeper next compares all volumes with the directory, not only the changed ones.
	nextSweep time.Time
	lookups   disks.Lookups
	busy      clock.Locks[string] // the names that commands have locked

	mu      sync.Mutex // guards the fields below; never held while blocking
	entries catalog
	changed map[record.VolumeID]bool   // the volumes that have changed since the keeper's last run
	lost    map[record.VolumeID]Lost   // volumes with a damaged entry
	young   map[record.VolumeID]bool   // new volumes that may not have reached the peers yet
	refused map[record.VolumeID]string // why this member could not add the volume

	invited map[record.VolumeID]time.Time // when a master last asked this server to add the volume

	retention retentionClock
}

func (l *Volumes) setYoung(id record.VolumeID, young bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.young, id)
	if young {
		l.young[id] = true
	}
}

// New returns the Volumes for a server's catalog entries.
func New(o Options, entries []datadir.Entry) *Volumes {
	l := &Volumes{Options: o, entries: newCatalog(o.Data), changed: map[record.VolumeID]bool{}, lost: map[record.VolumeID]Lost{},
		young: map[record.VolumeID]bool{}, refused: map[record.VolumeID]string{}, invited: map[record.VolumeID]time.Time{}}
	for _, e := range entries {
		l.entries.put(e)
	}
	l.keeper = o.Jobs.Queue(jobs.Kind{Name: "watch volumes", Routine: true, Every: o.PeerTimeout, Gap: keeperPause},
		jobs.Kind{Name: "follow directory", Routine: true, Gap: o.PeerTimeout / 2}, l.dueTasks)
	l.serveParts()
	return l
}

// Start resumes unfinished creations, and starts expiring removed volumes.
func (l *Volumes) Start() {
	l.Directory.Watch(l.keeper.Wake)
	l.keeper.Wake()
	var passed time.Duration
	l.Jobs.Add(jobs.Kind{Name: "expire removed volumes", Routine: true, Every: expiryEvery}, func(ctx context.Context) error {
		l.Expire(ctx, passed)
		passed = expiryEvery
		return nil
	}).Wake()
	for _, e := range l.in(datadir.EntryNew) {
		l.Jobs.Go(func(ctx context.Context) { l.awaitCreation(ctx, e, 0) })
	}
}

// Lose records a volume whose catalog entry is damaged, and reserves its name.
func (l *Volumes) Lose(id record.VolumeID, name string, why error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lost[id] = Lost{name, why}
}

// Lost is a volume whose catalog entry is damaged.
type Lost struct {
	Name string // as found in the journal
	Err  error
}

// Lost returns the volumes whose catalog entries are damaged.
func (l *Volumes) Lost() map[record.VolumeID]Lost {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.lost)
}

// lockNames locks names for one command until done is called.
func (l *Volumes) lockNames(ctx context.Context, names ...string) (done func(), err error) {
	if done, err = l.busy.Lock(ctx, names...); err != nil {
		return nil, fmt.Errorf("another command works on volume %s: %w", slices.Min(names), err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, lost := range l.lost {
		if slices.Contains(names, lost.Name) {
			done()
			return nil, lost.Err
		}
	}
	return done, nil
}

// Locked calls f while no command works on the volume of that name.
func (l *Volumes) Locked(ctx context.Context, name string, f func() error) error {
	done, err := l.lockNames(ctx, name)
	if err != nil {
		return err
	}
	defer done()
	return f()
}

// Has reports whether the catalog knows a volume, even a removed or damaged one.
func (l *Volumes) Has(id record.VolumeID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, known := l.entries.byID[id]
	_, lost := l.lost[id]
	return known || lost
}
