// Package transfer brings a volume's named snapshots to every copy, and reports those that no copy has.
//
// Each copy looks after itself. It learns the list of snapshots from the log and from its peers, and fetches the
// content that it lacks once its image is complete: newest first, from any server that has it, and only the blocks
// that were written before the next newer snapshot. Package snapshot stores them.
//
//	poll.go     asks the other servers what they have, and adopts their lists
//	learn.go      gives a resync the master's list before it begins
//	judge.go      decides what to fetch from where, what is lost, and when a move may end; pure
//	fetch.go      fetches snapshots
//	serve.go      answers a server that fetches
//	page.go       the messages of those two
//	leave.go      tells a copy that leaves whether the others still need it
//	limiter.go  the limits that a server's volumes share
//	status.go     progress and obstacles
//	records.go    borrows records that the master lacks, which spares a returning server its resync
//
// The package sees the running volume through Volume. At rest it sends nothing.
package transfer

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The package's limits.
const (
	// Surveys repeat while something is open, at intervals that double from pauseMin to pauseMax.
	pauseMin = 100 * time.Millisecond
	pauseMax = 3 * time.Second
	// askWait bounds a survey's wait for one server, and reachWait that server's wait for the asker's number.
	askWait   = 4 * time.Second
	reachWait = time.Second
	// asksMax bounds a server's open questions to one other. A further one waits for up to queueWait.
	asksMax   = 4
	queueWait = 20 * time.Second
	// lostAfter is how long no copy must have a snapshot before it counts as lost. A command that no server could
	// carry out removes its snapshot meanwhile.
	lostAfter = time.Second
	// spareMax is how long a resync waits for a fetch that makes no progress, as for lack of space. The volume then comes
	// first, unless the snapshot is held.
	spareMax = 5 * time.Minute
	// learnWait is how long a resync waits for the master's list of snapshots. A later survey then fetches it.
	learnWait = 30 * time.Second
	// silenceMax is how long a former copy waits for any member of its volume to answer.
	silenceMax = time.Hour

	// pageBytes is the content in one answer. Records to the same server queue behind it.
	pageBytes = 1 << 20
	// compareBytes is the range whose hashes one query carries.
	compareBytes = 4 << 20
	// pageWait bounds one answer, which may have to index a large snapshot first.
	pageWait = 2 * time.Minute
	// A failed fetch is repeated after an interval that doubles from retryMin to retryMax. From the attempt after
	// compareAfter failures on, it compares contents if no server can list the changes. After skipAfter failures
	// older snapshots go ahead, and the status names the obstacle.
	retryMin     = 250 * time.Millisecond
	retryMax     = 30 * time.Second
	compareAfter = 2
	skipAfter    = 5
	// spaceRetry is the interval between two looks for free space.
	spaceRetry = 5 * time.Second
	// A snapshot that was fetched and then dropped waits for an interval that doubles from againMin to againMax.
	againMin = 10 * time.Second
	againMax = 6 * time.Hour
	// openMax bounds the snapshots that stay open between two queries of other servers, and openFor their idle time.
	openMax = 8
	openFor = time.Minute
)

// Volume is the running volume on this server.
type Volume interface {
	Name() string
	UUID() record.VolumeID
	StatusSoon(context.Context) (replica.Status, error)
	// Post passes an event to the state machine without blocking.
	Post(replica.Event)
	// Consistent reports whether the image is the state after some record.
	Consistent() bool
	// Checkpoint fsyncs the image. The status shows the new checkpoint soon afterwards.
	Checkpoint() error
	// Others returns all other servers of the cluster.
	Others() []record.ServerID
	// Link reports whether a server has a link, and whether that lacks TLS and so carries no snapshots.
	Link(record.ServerID) (linked, plain bool)
	// Lost reports that no copy has a snapshot. It does not block.
	Lost(snapshot.Snapshot)
}

// Options configures a Manager.
type Options struct {
	Self         record.ServerID
	Relay        *relay.Relay
	Jobs         *jobs.Runner
	Store        *snapshot.Store // nil on a witness, or if the volume could not be opened
	Applier      *apply.Applier
	Reservations *reservation.Ledger
	Transfers    *Limiter      // shared by the server's volumes
	Pacer        *pacer.Volume // may be nil
	// Limit returns how many volumes the server may fetch for at a time, and how many queries it may answer.
	// It takes no lock.
	Limit func() int
	// Reserve returns the journal's reserve, in bytes.
	Reserve func() int64
	Logger  *slog.Logger
}

// Manager looks after the named snapshots of one volume on this server. It is safe for concurrent use.
type Manager struct {
	v                 Volume
	o                 Options
	polling, fetching *jobs.Job
	pause             atomic.Int64 // before the last survey; 0 after news
	idle              atomic.Bool  // no survey is planned
	begun             atomic.Bool  // Start was called on a copy
	witness           atomic.Bool  // it has become the witness, which needs no snapshot
	resets            atomic.Uint64
	roster            roster.Roster // owned by NoteRoster
	open              openSources

	fetchGate, serveGate *pacer.Gate

	// received counts the bytes of the pages that were stored.
	received atomic.Uint64

	// Owned by surveying.
	heard      map[record.ServerID]bool // the copies whose lists were adopted since the start or the last resync
	heardAt    uint64                   // resets at that time
	unheld     map[record.Seq]time.Time // since when no copy has had a snapshot
	spareSince time.Time                // since when a server with a wanted snapshot has awaited its resync

	attempts attempts // owned by fetching

	mu          sync.Mutex          // guards the fields below; no I/O under it
	fates       map[record.Seq]fate // of the last survey
	progress    progress
	move        moveWait
	silentSince time.Time // when a former copy first found no member
}

// New returns the Manager of v, and adds its jobs.
func New(v Volume, o Options) *Manager {
	k := &Manager{v: v, o: o, heard: map[record.ServerID]bool{}, attempts: attempts{},
		fetchGate: o.Pacer.NewGate(pacer.Restore), serveGate: o.Pacer.NewGate(pacer.Restore)}
	k.polling = o.Jobs.Add(jobs.Kind{Name: "survey snapshots", Routine: true}, k.poll)
	k.fetching = o.Jobs.Add(jobs.Kind{Name: "fetch snapshots", Offered: true, Limit: o.Limit, Then: k.polling, Describe: k.describe}, nil)
	return k
}

// Start tells the state machine what must hold until the first survey. It precedes the volume's first message.
func (k *Manager) Start() {
	if k.o.Store != nil && len(k.o.Store.Inventory().Missing) > 0 {
		k.v.Post(replica.Spare{All: true})
	}
	k.begun.Store(k.o.Store != nil)
	k.poke()
}

// Close closes the snapshots that are open for other servers. The jobs must have stopped.
func (k *Manager) Close() { k.open.closeIdle(0) }

// poll runs a round, and plans the next while something is open.
func (k *Manager) poll(ctx context.Context) error {
	open := k.round(ctx)
	k.idle.Store(!open)
	if open {
		pause := backoff.Between(pauseMin, pauseMax).Next(time.Duration(k.pause.Load()))
		k.pause.Store(int64(pause))
		k.polling.Pause(pause)
	}
	return nil
}

// Sweep notices a snapshot that was dropped, and closes idle ones. The volume's sweep calls it.
func (k *Manager) Sweep() {
	k.open.closeIdle(openFor)
	if k.o.Store != nil && k.idle.Load() && k.o.Store.Lacks() {
		k.poke()
	}
}

// NoteRoster starts a survey if r is new. The volume's loop calls it.
func (k *Manager) NoteRoster(r *roster.Roster) {
	self, _ := r.Member(k.o.Self)
	k.witness.Store(self.Role == roster.Witness)
	if r.Epoch != k.roster.Epoch || r.Number != k.roster.Number {
		k.roster.Epoch, k.roster.Number = r.Epoch, r.Number
		k.poke()
	}
}

// NoteReset makes the Manager ask for the list again, which a resync has discarded.
func (k *Manager) NoteReset() {
	k.resets.Add(1)
	k.poke()
}

func (k *Manager) poke() {
	if k.begun.Load() {
		k.pause.Store(0)
		k.polling.Wake()
	}
}
