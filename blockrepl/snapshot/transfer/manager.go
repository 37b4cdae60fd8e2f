// Package transfer brings a volume's named snapshots to every copy, and reports those that no copy has.
//
// Each copy looks after itself. It learns the list of snapshots from the log and from its peers, and fetches the
// content that it lacks once its image is complete: newest first, from any server that has it, and only the blocks
// that were written before the next newer snapshot. Package snapshot stores them.
//
//	poll.go     asks the other servers what they have, and adopts their lists
//	learn.go    gives a resync the master's list before it begins
//	judge.go    decides what to fetch from where, what is lost, and when a move may end; pure
//	spare.go    decides which resyncs wait for a fetch; pure
//	admitted.go keeps the volume degraded until a new copy has the snapshots
//	fetch.go    fetches snapshots
//	mend.go     takes each unreadable block from a server that can read it
//	found.go    takes a snapshot that no server has from a found image
//	serve.go    answers a server that fetches
//	page.go     the messages of a fetch
//	leave.go    tells a copy that leaves whether the others still need it
//	limiter.go  the limits that a server's volumes share
//	status.go   progress and obstacles
//	records.go  borrows records that the master lacks, which spares a returning server its resync
//
// The package sees the running volume through Volume. While it is idle, it sends nothing.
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
	// Polls of the other servers repeat while work remains, at intervals that double from pauseMin to pauseMax.
	pauseMin = 100 * time.Millisecond
	pauseMax = 3 * time.Second
	// pauseForDisk replaces pauseMax on a master while a failed disk may have the last content of a snapshot, because
	// nobody can read that snapshot until it is fetched.
	pauseForDisk = time.Second
	// askWait bounds a poll's wait for one server. reachWait bounds how long that server delays its answer to apply the
	// records that the asker has applied.
	askWait   = 4 * time.Second
	reachWait = time.Second
	// asksMax bounds the requests that a server has in flight to one other server. A further request waits for up to
	// queueWait.
	asksMax   = 4
	queueWait = 20 * time.Second
	// lostAfter is how long a snapshot must be missing on every copy before it counts as lost. In that time, a snapshot
	// command that no server could carry out removes its snapshot again.
	lostAfter = time.Second
	// learnWait is how long a resync waits for the master's list of snapshots. If that fails, a later poll fetches the
	// list.
	learnWait = 30 * time.Second

	// pageBytes is the amount of snapshot data in one answer. It is small because records to the same server queue
	// behind the answer.
	pageBytes = 1 << 20
	// compareBytes is the range whose hashes one query carries.
	compareBytes = 4 << 20
	// pageWait bounds one answer, which may have to index a large snapshot first.
	pageWait = 2 * time.Minute
	// A failed fetch of a snapshot is repeated after an interval that doubles from retryMin to retryMax. After
	// compareAfter failures, the fetch compares block hashes if no server can list the changed blocks. After skipAfter
	// failures, older snapshots are fetched first, and the status tells the operator why this one fails.
	retryMin     = 250 * time.Millisecond
	retryMax     = 30 * time.Second
	compareAfter = 2
	skipAfter    = 5
	// spaceRetry is the pause before a fetch that lacked disk space is tried again.
	spaceRetry = 5 * time.Second
	// A snapshot that was fetched and then dropped waits for an interval that doubles from againMin to againMax.
	againMin = 10 * time.Second
	againMax = 6 * time.Hour
	// exhaustedFor is how long a server that could not mend a damaged snapshot is not asked for it again.
	exhaustedFor = 24 * time.Hour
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
	// Consistent reports whether the image holds a state that the volume really had, which it does not during a resync.
	Consistent() bool
	// Checkpoint fsyncs the image. The status shows the new checkpoint soon afterwards.
	Checkpoint() error
	// Others returns all other servers of the cluster.
	Others() []record.ServerID
	// FailedOn returns those of servers that answer within wait that their copy of the volume has failed, has diverged,
	// or waits for its disk. absent are those that do not answer, although they still belong to the cluster.
	FailedOn(ctx context.Context, servers []record.ServerID, wait time.Duration) (failed, absent []record.ServerID)
	// Lost tells the operator that a snapshot is lost, because no copy of the volume has its content. It does not
	// block.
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
	// Inheriting reports whether this copy has yet to fetch the checksums of its lost blocks. A planned move waits for
	// those as it does for snapshots, because the old member may be the last server that has them.
	Inheriting func() bool
	// Disk names the disk of the old contents for Reservations.
	Disk   func() string
	Found  FoundImages
	Logger *slog.Logger
}

// Manager looks after the named snapshots of one volume on this server. It is safe for concurrent use.
type Manager struct {
	v                 Volume
	o                 Options
	polling, fetching *jobs.Job
	pause             atomic.Int64 // the last pause between two polls, as a time.Duration; 0 after a change
	idle              atomic.Bool  // no further poll is planned
	begun             atomic.Bool  // Start was called, and this server has a snapshot store
	witness           atomic.Bool  // this server has become a witness, and so needs no snapshot
	resets            atomic.Uint64
	roster            roster.Roster // owned by NoteRoster
	open              openSources

	fetchGate, serveGate *pacer.Gate

	// received counts the bytes of the pages that were stored.
	received atomic.Uint64

	// Owned by the polling job.
	heard        map[record.ServerID]bool // the copies whose lists were adopted since the start or the last resync
	heardAt      uint64                   // the value of resets when heard was last cleared
	missingSince map[record.Seq]time.Time // for each snapshot, since when no copy has had it
	former       []record.ServerID        // the former copies at the last poll
	delayed      int                      // the resyncs that waited for a fetch at the last poll

	attempts attempts // owned by the fetching job

	mu          sync.Mutex          // guards the fields below; no I/O under it
	listHolders []record.ServerID   // the servers for which recoverList waits
	listKeepers []record.ServerID   // the former copies that have snapshots which this server does not list
	fates       map[record.Seq]fate // why each wanted snapshot has no source, as of the last poll
	exhausted   exhausted
	progress    progress
	move        moveWait
	admitted    admissions
}

// New returns the Manager of v, and adds its jobs.
func New(v Volume, o Options) *Manager {
	k := &Manager{v: v, o: o, heard: map[record.ServerID]bool{}, attempts: attempts{}, exhausted: exhausted{},
		fetchGate: o.Pacer.NewGate(pacer.Restore), serveGate: o.Pacer.NewGate(pacer.Restore)}
	k.polling = o.Jobs.Add(jobs.Kind{Name: "survey snapshots", Routine: true}, k.poll)
	k.fetching = o.Jobs.Add(jobs.Kind{Name: "fetch snapshots", Offered: true, Limit: o.Limit, Then: k.polling, Describe: k.describe}, nil)
	return k
}

// Start begins to poll. If snapshots are missing or damaged here, it first tells the state machine to delay all resyncs
// until a poll has shown who has them. Call it before the volume sends its first message.
func (k *Manager) Start() {
	if k.o.Store != nil && k.o.Store.Lacks() || k.ListUnknown() {
		k.v.Post(replica.Spare{All: true})
	}
	k.begun.Store(k.o.Store != nil)
	k.pollNow()
}

// Close closes the snapshots that are open for other servers. The jobs must have stopped.
func (k *Manager) Close() { k.open.closeIdle(0) }

// poll runs one round of asking the other servers about their snapshots, and schedules another round while work
// remains.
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

// Sweep starts a poll if a snapshot was dropped here, and closes the snapshots that other servers have stopped reading.
// The volume's sweep calls it.
func (k *Manager) Sweep() {
	k.open.closeIdle(openFor)
	if k.o.Store != nil && k.idle.Load() && k.o.Store.Lacks() {
		k.pollNow()
	}
}

// NoteRoster starts a poll if the roster (membership) r is new. The volume's loop calls it.
func (k *Manager) NoteRoster(r *roster.Roster) {
	self, _ := r.Member(k.o.Self)
	k.witness.Store(self.Role == roster.Witness)
	if r.Epoch != k.roster.Epoch || r.Number != k.roster.Number {
		k.mu.Lock()
		k.admitted = k.admitted.after(k.o.Self, &k.roster, r)
		k.mu.Unlock()
		k.roster = *r
		k.pollNow()
	}
}

// NoteReset makes the Manager ask the other servers for their lists of snapshots again, because a resync has discarded
// the local list.
func (k *Manager) NoteReset() {
	k.resets.Add(1)
	k.pollNow()
}

func (k *Manager) pollNow() {
	if k.begun.Load() {
		k.pause.Store(0)
		k.polling.Wake()
	}
}
