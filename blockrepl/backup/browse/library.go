package browse

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restorer"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// Comes from: an NBD client that asks for a backup. Does: resolves the request to a pin, the permanent name of one
// archived state, and opens each pin once. Goes to: disk.go.

const (
	// OpenMax bounds the backups that are open on one server. A request for a further backup is refused.
	OpenMax = 8
	// cacheBytes bounds the downloaded records and blocks that all open backups keep together.
	cacheBytes = 128 << 20
	// mapBytes bounds the memory for the block maps of all open backups. Each record after the base (full backup) takes
	// about 16 bytes, and twice as much while the backup is being opened.
	mapBytes = 1 << 30
	// plansMax bounds the requests that read the archive's catalog and listings at the same time. Further requests
	// wait.
	plansMax = 2
	// lingerFor is how long a backup stays open after its last connection has closed.
	lingerFor = time.Minute
	// replanEvery is the least time between two attempts to plan an open backup anew, to avoid a lost object. Each
	// attempt needs all listings of the volume in the archive.
	replanEvery = 10 * time.Minute
)

// ErrBusy means that a backup cannot be opened, because OpenMax other backups are in use.
var ErrBusy = fmt.Errorf("this server has %d backups open, which is its limit; close one, or use another server", OpenMax)

// Library holds the open backups of one server. It is safe for concurrent use.
type Library struct {
	server *server.Server
	log    *slog.Logger
	cache  *restore.ViewCache
	plans  chan struct{} // a semaphore with plansMax slots

	mu      sync.Mutex // guards moments, and the fields users and idle of each; never held during I/O
	moments map[pin]*moment
}

// moment is one archived state of a volume that is open or being opened. All connections to that state share it.
type moment struct {
	pin       pin
	projectID string             // as the archive records it
	cancel    context.CancelFunc // aborts the opening of the view, and ends runPin
	dropped   <-chan struct{}    // closed by cancel
	ready     chan struct{}      // closed once view or err is set
	view      atomic.Pointer[restore.View]
	err       error
	repins    chan repin // passes the plan of a new view to runPin

	users int         // counts the open Disks, and the calls of Open that wait
	team  string      // the project against whose share the moment counts while it has users, or ""
	idle  *time.Timer // closes the moment after lingerFor; nil while it has users

	replanning chan struct{} // held while view is replaced; guards replanned
	replanned  time.Time
}

// New returns the Library of a server.
func New(s *server.Server, log *slog.Logger) *Library {
	return &Library{server: s, log: log, cache: restore.NewViewCache(cacheBytes, mapBytes), plans: make(chan struct{}, plansMax),
		moments: map[pin]*moment{}}
}

// Open opens the state that a restore of the archived volume name would give. at is a snapshot's name, a number, a time,
// the Pin of an earlier Disk, or "" for the newest state. The errors are meant for the client.
// An identity in ctx that is limited to projects finds only their backups.
//
// If ctx ends first, the opening continues for lingerFor, so a client that gives up early succeeds by trying again.
func (l *Library) Open(ctx context.Context, name, at string) (*Disk, error) {
	return l.OpenAsOf(ctx, name, at, time.Time{})
}

// OpenAsOf is like Open, but reads the bucket as it was at the time asOf, unless that is zero. A Pin has its own time.
func (l *Library) OpenAsOf(ctx context.Context, name, at string, asOf time.Time) (*Disk, error) {
	if l.server.Uploader().Options() == nil {
		return nil, l.server.ArchiveSetting().WhyNone()
	}
	m, remarks, err := l.find(ctx, name, at, asOf)
	if err != nil {
		return nil, err
	}
	select {
	case <-m.ready:
		err = m.err
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		l.release(m)
		return nil, err
	}
	view := m.view.Load()
	return &Disk{library: l, moment: m, Volume: m.pin.volume, ProjectID: m.projectID,
		Pin: m.pin.String(), Size: view.Size(), Number: m.pin.at.Seq, Time: time.Unix(0, view.At().Time), Remarks: remarks}, nil
}

// find resolves a request to a moment, and adds one user to that moment. It begins to open the moment if necessary.
func (l *Library) find(ctx context.Context, name, at string, asOf time.Time) (_ *moment, remarks []string, _ error) {
	if !isPin(at) {
		plan, p, err := l.plan(ctx, name, at, asOf, restorer.PlanReading)
		if err != nil {
			return nil, nil, err
		}
		m, err := l.use(ctx, p, plan)
		return m, plan.Remarks, err
	}
	p, err := parsePin(at)
	if err != nil {
		return nil, nil, err
	}
	if m, err := l.use(ctx, p, nil); m != nil || err != nil {
		return m, nil, err
	}
	plan, err := l.planPin(ctx, p, restorer.PlanReading)
	if err != nil {
		return nil, nil, err
	}
	m, err := l.use(ctx, p, plan)
	return m, nil, err
}

// planner is restorer.PlanReading or restorer.PlanReadingChecked.
type planner func(ctx context.Context, s *server.Server, name, at string, asOf time.Time) (*restorer.Reading, error)

func (l *Library) plan(ctx context.Context, name, at string, asOf time.Time, how planner) (*restorer.Reading, pin, error) {
	if err := clock.Take(ctx, l.plans); err != nil {
		return nil, pin{}, err
	}
	defer func() { <-l.plans }()
	plan, err := how(ctx, l.server, name, at, asOf)
	if err != nil {
		return nil, pin{}, err
	}
	volume, last, err := plan.State(ctx)
	p := pin{volume: volume, at: last.Pos, snapshot: plan.Snapshot}
	if p.snapshot != "" {
		p.at.Sum = 0
	}
	if !asOf.IsZero() {
		p.asOf = asOf.UnixNano()
	}
	return plan, p, err
}

func (l *Library) planPin(ctx context.Context, want pin, how planner) (*restorer.Reading, error) {
	plan, found, err := l.plan(ctx, want.volume.String(), want.moment(), want.asOfTime(), how)
	if err == nil && found != want {
		return nil, fmt.Errorf("the archive no longer has the backed-up state %s; in its place it has %s", want, found)
	}
	return plan, err
}

// use adds a user to the moment of pin p. If that moment is not open, use opens it according to plan, or returns nil if
// plan is nil. A moment outside the scope of ctx counts as not open, so the caller's plan fails as for any unknown backup.
func (l *Library) use(ctx context.Context, p pin, plan *restorer.Reading) (*moment, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.moments[p]
	var projectID string
	switch {
	case plan != nil:
		projectID = plan.ProjectID()
	case m != nil && l.server.Scope(ctx).HasBackup(p.volume, m.projectID):
		projectID = m.projectID
	default:
		return nil, nil
	}
	team := l.teamOf(ctx, p.volume, projectID)
	if m == nil || m.users == 0 {
		if err := l.checkShareLocked(team); err != nil {
			return nil, err
		}
	}
	if m == nil {
		var err error
		if m, err = l.beginLocked(p, plan); err != nil {
			return nil, err
		}
	}
	if m.users == 0 {
		m.team = team
	}
	m.users++
	if m.idle != nil {
		m.idle.Stop()
		m.idle = nil
	}
	return m, nil
}

// beginLocked adds a moment, and opens it in the background.
func (l *Library) beginLocked(p pin, plan *restorer.Reading) (*moment, error) {
	for _, other := range l.moments {
		if len(l.moments) >= OpenMax && other.users == 0 {
			l.dropLocked(other)
		}
	}
	if len(l.moments) >= OpenMax {
		return nil, ErrBusy
	}
	runner := l.server.Host().Jobs
	ctx, cancel := context.WithCancel(runner.Context())
	m := &moment{pin: p, projectID: plan.ProjectID(), cancel: cancel, ready: make(chan struct{}), repins: make(chan repin), dropped: ctx.Done(), replanning: make(chan struct{}, 1)}
	started := runner.Go(func(context.Context) { l.runPin(ctx, m) }) &&
		runner.Go(func(context.Context) { l.open(ctx, m, plan) })
	if !started {
		cancel()
		return nil, context.Canceled // the server is stopping
	}
	l.moments[p] = m
	return m, nil
}

// repin asks runPin to pin a plan in the archive. done receives the result, and has capacity 1.
type repin struct {
	plan *restore.Plan
	done chan error
}

// runPin owns the archive.Pin that keeps pruning from deleting what the view of m reads. It ends with ctx.
func (l *Library) runPin(ctx context.Context, m *moment) {
	var held *archive.Pin
	for {
		select {
		case <-ctx.Done():
			held.Release()
			return
		case r := <-m.repins:
			next, err := r.plan.Pin(ctx, l.server.Uploader().Pinner(archive.Browsing, ""))
			r.done <- err
			if err != nil {
				continue
			}
			if next.Unprotected != nil {
				l.log.Warn("an open backup is not pinned in the archive, so it may expire while it is read", "at", m.pin.String(), "err", next.Unprotected)
			}
			held.Release()
			held = next
		}
	}
}

// openPinned pins what a plan reads, and then opens its view.
func (l *Library) openPinned(ctx context.Context, m *moment, plan *restorer.Reading) (*restore.View, error) {
	done := make(chan error, 1)
	select {
	case m.repins <- repin{plan.Plan, done}:
	case <-m.dropped:
		return nil, context.Canceled
	}
	if err := <-done; err != nil {
		return nil, err
	}
	return plan.Open(ctx, l.cache)
}

func (l *Library) open(ctx context.Context, m *moment, plan *restorer.Reading) {
	defer close(m.ready)
	began := time.Now()
	view, err := l.openPinned(ctx, m, plan)
	if err == nil {
		l.log.Info("backup opened", "volume", plan.Manifest.Name, "at", m.pin.String(), "took", time.Since(began))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		m.err = err
		l.dropLocked(m) // so that the next request tries again
		return
	}
	l.installLocked(m, view)
}

// installLocked makes view the current view of m, and closes the previous one. If m has been dropped meanwhile, it
// closes view instead.
func (l *Library) installLocked(m *moment, view *restore.View) {
	if l.moments[m.pin] != m {
		view.Close()
	} else if old := m.view.Swap(view); old != nil {
		old.Close()
	}
}

// release removes one user from m. After the last user, m stays open for lingerFor.
func (l *Library) release(m *moment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	m.users--
	if m.users > 0 || l.moments[m.pin] != m {
		return
	}
	m.idle = time.AfterFunc(lingerFor, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if m.users == 0 {
			l.dropLocked(m)
		}
	})
}

// dropLocked closes a moment. It does nothing the second time.
func (l *Library) dropLocked(m *moment) {
	if l.moments[m.pin] != m {
		return
	}
	delete(l.moments, m.pin)
	m.cancel()
	if m.idle != nil {
		m.idle.Stop()
	}
	if view := m.view.Load(); view != nil {
		view.Close()
	}
}

// replan replaces the view of m after a read has met a lost object, because another base (full backup) may lead to the
// same state. It returns the view to try next, or the argument failed if there is no other view.
func (l *Library) replan(ctx context.Context, m *moment, failed *restore.View) *restore.View {
	if err := clock.Take(ctx, m.replanning); err != nil {
		return failed
	}
	defer func() { <-m.replanning }()
	if now := m.view.Load(); now != failed || !m.replanned.IsZero() && time.Since(m.replanned) < replanEvery {
		return now
	}
	plan, err := l.planPin(ctx, m.pin, restorer.PlanReadingChecked)
	var view *restore.View
	if err == nil {
		view, err = l.openPinned(ctx, m, plan)
	}
	if ctx.Err() == nil {
		m.replanned = time.Now()
	}
	if err != nil {
		l.log.Warn("an open backup has lost an object, and cannot be opened again; reads that need the lost object fail", "at", m.pin.String(), "err", err)
		return failed
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.installLocked(m, view)
	return view
}
