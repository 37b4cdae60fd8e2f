package relocate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Step 2 of a move between disks (see doc.go): starts, cancels and retries the moves of one server. Only the draining
// flag of a disk is stored, so after a restart the moves start over.

const (
	// triesMax is how often a move fails before it counts as blocked. A requested move is then given up.
	triesMax = 3
	// retryMax is the longest pause between two attempts, which may each copy most of the image.
	retryMax = 10 * time.Minute
	// rebuildWaits is how long, in multiples of Patience, an image that has failed waits for package disks to rebuild it.
	rebuildWaits = 10
	// blockedKept is how long a requested move is still reported after it was given up.
	blockedKept = time.Minute
)

// Host is the server of a Mover.
type Host interface {
	// Draining returns the disks that are being drained. It does not block.
	Draining() []string
	// Copies returns the copies on the given disks.
	Copies(ctx context.Context, disks []string) []Copy
	// Logs returns the logs that have to move to another store.
	Logs() []Copy
	// MoveLog moves one of them.
	MoveLog(ctx context.Context, c Copy, p Progress) error
	// Prepare creates a blank image for a copy on another disk.
	Prepare(ctx context.Context, c Copy, disk string) (Target, error)
	// Ended tells the server that an attempt to move a copy has ended. err is nil if the copy has moved.
	Ended(st Status, err error)
}

// Options configures a Mover.
type Options struct {
	Host         Host
	Reservations *reservation.Ledger
	Jobs         *jobs.Runner
	Then         *jobs.Job     // the job that calls Round, which is woken after each attempt at a move; may be nil
	Pacer        *pacer.Server // may be nil
	// Patience bounds each wait of a change to the image, and is the first pause after a failure.
	Patience time.Duration
	Clock    func() time.Duration // monotonic
}

// Mover moves the copies of one server between its disks. It is safe for concurrent use, and has no goroutine while it
// is idle.
type Mover struct {
	Options
	mu    sync.Mutex // guards moves and their fields; never held while blocking
	moves map[record.VolumeID]*transfer

	// Owned by the goroutine that calls Round.
	reliefAt time.Duration                     // Relieve does nothing before then
	spared   map[record.VolumeID]time.Duration // until when Relieve skips a copy whose move keeps failing
}

// transfer is a copy that should move to another disk, with the state of its attempts.
type transfer struct {
	Copy
	requestedDisk string // the disk that Relieve or the operator's plan names, or "" in a drain
	to            string
	noDisk        error
	// readableAt is when the image was last known to work, or when the transfer was planned.
	readableAt time.Duration

	job      *jobs.Job     // runs the attempts
	attempt  *attempt      // nil unless one is running
	failure  error         // why the move is blocked: it has failed too often, or its plan is out of date
	failedAt time.Duration // when failure was set
	failedOn []string
}

type attempt struct {
	written atomic.Int64 // bytes
	began   time.Duration
	cancel  context.CancelCauseFunc
	why     error // nil unless the attempt is canceled; it may then be stuck on a hung disk, and does not count as running
}

// ErrCanceled is the reason of a move that is no longer wanted.
var ErrCanceled = errors.New("the move is no longer wanted, and was canceled")

// New returns a Mover.
func New(o Options) *Mover {
	return &Mover{Options: o, moves: map[record.VolumeID]*transfer{}, spared: map[record.VolumeID]time.Duration{}}
}

// Request queues the move of a copy to a disk. It does nothing if the copy is moving already.
func (m *Mover) Request(c Copy, disk string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if j := m.moves[c.ID]; j == nil || (j.requestedDisk != "" || j.LogTo != "") && j.attempt == nil {
		m.planLocked(c, disk)
	}
}

// planLocked adds the move of a copy, in the place of any earlier one. disk is "" in a drain.
func (m *Mover) planLocked(c Copy, disk string) *transfer {
	m.dropLocked(c.ID)
	j := &transfer{Copy: c, requestedDisk: disk, to: disk, readableAt: m.Clock()}
	j.job = m.Jobs.Add(jobs.Kind{Name: "move", Offered: true, Retry: backoff.Between(m.Patience, retryMax), Then: m.Then,
		Describe: func(l *client.Job) { m.describe(j, l) }}, nil)
	m.moves[c.ID] = j
	return j
}

func (m *Mover) dropLocked(id record.VolumeID) {
	if j := m.moves[id]; j != nil {
		j.job.End()
		delete(m.moves, id)
	}
}

// Round starts and cancels moves, so that at most limit run at a time. It reports whether any move is unfinished. Only
// one goroutine may call it.
func (m *Mover) Round(ctx context.Context, limit int) (active bool) {
	draining := m.Host.Draining()
	sources, known := m.beginRound(draining)
	var copies []Copy
	if len(sources) > 0 {
		copies = m.Host.Copies(ctx, sources)
	}
	copies = m.withLogs(copies, m.Host.Logs(), draining)
	if len(copies)+len(known) == 0 {
		return false
	}
	forecast := m.Reservations.Forecast(record.VolumeID{})
	largestFirst(copies)
	m.mu.Lock()
	defer m.mu.Unlock()
	waiting := m.updateLocked(copies, draining, known)
	limit -= m.superviseLocked(forecast.Disks())
	p := newPlanning(forecast)
	// Copies that are clones of one volume (a family) move one after the other, because each can share blocks only with
	// the copies that are on the new disk already.
	moving := map[record.VolumeID]bool{} // by Family.ID
	for _, j := range m.moves {
		if j.attempt != nil && j.attempt.why == nil {
			p.expect(&j.Copy, j.to)
			moving[j.Family.ID] = !j.Family.ID.IsZero()
		}
	}
	for _, j := range waiting {
		if m.assignLocked(j, p) && limit > 0 && !moving[j.Family.ID] && m.startLocked(j, j.spaceRequestToStart(forecast)) {
			moving[j.Family.ID] = !j.Family.ID.IsZero()
			limit--
		}
	}
	return len(m.moves) > 0
}

// withLogs returns at most one entry for each volume: its image if that has to move, because the log would have to follow it
// again, and otherwise its log.
func (m *Mover) withLogs(images, logs []Copy, draining []string) []Copy {
	m.mu.Lock()
	defer m.mu.Unlock()
	moving := map[record.VolumeID]bool{}
	images = slices.DeleteFunc(images, func(c Copy) bool {
		j := m.moves[c.ID]
		moving[c.ID] = slices.Contains(draining, c.Disk) || j != nil && j.requestedDisk != "" && j.Disk == c.Disk
		return !moving[c.ID]
	})
	return append(images, slices.DeleteFunc(logs, func(c Copy) bool { return moving[c.ID] })...)
}

// spaceRequestToStart returns the move's request for space on the disk that was assigned to it. It deducts shared
// blocks only if a copy of the same family is on that disk already.
func (j *transfer) spaceRequestToStart(forecast *reservation.Forecast) reservation.SpaceRequest {
	if slices.Contains(j.Family.On, j.to) {
		return j.besideRelative(j.spaceRequest(j.failedOn), j.to, forecast)
	}
	return onlyOnDisk(j.spaceRequest(j.failedOn), j.to, forecast)
}

// assignLocked chooses the target disk of a waiting move. It reports whether the move could start.
func (m *Mover) assignLocked(j *transfer, p *planning) bool {
	if j.Unreadable == "" {
		j.readableAt = m.Clock()
	}
	if m.Clock()-j.readableAt > rebuildWaits*m.Patience {
		j.noDisk = errors.New(j.Unreadable)
	} else {
		request := j.spaceRequest(j.failedOn)
		if j.requestedDisk != "" {
			request = onlyOnDisk(request, j.requestedDisk, p.forecast)
		}
		j.to, j.noDisk = p.take(&j.Copy, request)
	}
	if j.noDisk != nil && j.requestedDisk != "" { // the requested disk no longer fits, so give the move up
		j.failure, j.failedAt = j.noDisk, m.Clock()
	}
	return j.noDisk == nil && j.Unreadable == ""
}

// beginRound collects the results of the attempts that have ended. Nothing else does, so that no round sees a copy's
// new disk together with figures from before the move. It returns the disks whose copies the round must list, and the
// moves so far.
func (m *Mover) beginRound(draining []string) (sources []string, known []*transfer) {
	m.mu.Lock()
	defer m.mu.Unlock()
	sources = slices.Clone(draining)
	for id, j := range m.moves {
		if st := j.job.State(); j.attempt != nil && !st.Busy {
			m.collectLocked(j, st)
		}
		if j.givenUp() && m.Clock() >= j.failedAt+blockedKept {
			m.dropLocked(id)
			continue
		}
		if j.LogTo == "" {
			sources = append(sources, j.Disk)
		}
		known = append(known, j)
	}
	slices.Sort(sources)
	return slices.Compact(sources), known
}

func (m *Mover) collectLocked(j *transfer, st jobs.State) {
	j.attempt = nil
	if st.Err != nil && !slices.Contains(j.failedOn, j.to) {
		j.failedOn = append(j.failedOn, j.to)
	}
	if st.Failures >= triesMax {
		j.failedAt = m.Clock()
		j.failure = st.Err
		m.spared[j.ID] = j.failedAt + retryMax
	}
}

func (j *transfer) givenUp() bool { return j.requestedDisk != "" && j.failure != nil }

// updateLocked adds a move for each log, and for each copy on a draining disk. It cancels or drops the moves that are no
// longer wanted. It returns the moves that wait to start.
func (m *Mover) updateLocked(copies []Copy, draining []string, known []*transfer) (waiting []*transfer) {
	wanted := map[*transfer]bool{}
	for _, c := range copies {
		j := m.moves[c.ID]
		due := c.LogTo != "" || slices.Contains(draining, c.Disk)
		if due && (j == nil || j.attempt == nil && (!j.isOf(&c) || j.requestedDisk != "")) {
			j = m.planLocked(c, "")
		}
		if j == nil || !j.isOf(&c) || !due && j.requestedDisk == "" {
			continue
		}
		wanted[j] = true
		if c.Silent {
			continue
		}
		j.Copy = c
		if j.attempt == nil && !j.givenUp() {
			waiting = append(waiting, j)
		}
	}
	for _, j := range known {
		if !wanted[j] && j.attempt != nil {
			j.attempt.stop(ErrCanceled)
		} else if !wanted[j] && m.moves[j.ID] == j {
			m.dropLocked(j.ID)
		}
	}
	// Moves for which no disk fitted come last, because their copies are leaving the server, and must not take the
	// space of a copy that was to stay.
	slices.SortStableFunc(waiting, func(a, b *transfer) int { return order.Flags(a.noDisk != nil, b.noDisk != nil) })
	return waiting
}

func (j *transfer) isOf(c *Copy) bool { return j.Disk == c.Disk && j.LogTo == c.LogTo }

// superviseLocked cancels the attempts whose target has become unfit, and counts the others.
func (m *Mover) superviseLocked(disks []placement.Disk) (running int) {
	for _, j := range m.moves {
		a := j.attempt
		if a == nil {
			continue
		}
		switch d := placement.FindDisk(disks, j.to); {
		case j.LogTo != "": // the move ends by itself when its store fails or fills
		case d == nil || d.Draining:
			a.stop(errors.New("that disk is being drained"))
		case d.Unfit != "":
			a.stop(errors.New(d.Unfit))
		}
		if a.why == nil {
			running++
		}
	}
	return running
}

func (a *attempt) stop(why error) {
	a.cancel(why)
	a.why = cmp.Or(a.why, why)
}

// startLocked starts an attempt, unless the move pauses after a failure.
func (m *Mover) startLocked(j *transfer, request reservation.SpaceRequest) bool {
	ctx, cancel := context.WithCancelCause(context.Background())
	a, c, st := &attempt{began: m.Clock(), cancel: cancel}, j.Copy, m.statusLocked(j)
	started := j.job.Offer(0, func(running context.Context) error {
		defer context.AfterFunc(running, func() { cancel(errors.New("the server stops")) })()
		defer cancel(nil)
		err := m.move(ctx, c, request, &a.written)
		m.Host.Ended(st, err)
		if err == nil || errors.Is(err, ErrCanceled) {
			return nil
		}
		return fmt.Errorf("the move to disk %s failed: %w", st.To, err)
	})
	if started {
		j.attempt = a
	}
	return started
}

// move reserves the space that Round has planned, and moves the copy. A canceled move releases its reservation at once,
// even if it is stuck.
func (m *Mover) move(ctx context.Context, c Copy, request reservation.SpaceRequest, written *atomic.Int64) error {
	key := reservation.Key("move", c.ID)
	ownFraction := float64(request.Bytes-c.LogBytes) / float64(max(1, c.DataBytes)) // written also counts the blocks that are shared
	request.Arrived = func() int64 { return int64(ownFraction * float64(written.Load())) }
	to, err := m.Reservations.Take(key, request)
	if err != nil {
		return err
	}
	defer m.Reservations.Return(key)
	defer context.AfterFunc(ctx, func() { m.Reservations.Return(key) })()
	if c.LogTo != "" {
		if err := m.Host.MoveLog(ctx, c, Progress{m.Pacer.NewGate(pacer.Drain), written}); err != nil {
			return cmp.Or(context.Cause(ctx), c.explainDamage(err))
		}
		return nil
	}
	t, err := m.Host.Prepare(ctx, c, to.Name)
	if err != nil {
		return err
	}
	defer t.Close()
	if err := run(ctx, t, m.Pacer.NewGate(pacer.Drain), m.Patience, written); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// explainDamage adds the operator's way out if damaged data stops the log move of a removed volume or a former copy, which
// nothing repairs.
func (c *Copy) explainDamage(err error) error {
	if _, ok := errors.AsType[*journal.CorruptError](err); ok && strings.Contains(c.Name, "~") {
		return finding.Errorf("the log or a snapshot of %s is damaged (%w); if you no longer need it, type: %v", c.Name, err, finding.Run("volume remove", c.Name))
	}
	return err
}

// blamedMax bounds the snapshots that one error names.
const blamedMax = 8

// BlameSnapshots adds the operator's way out to an error from reading old contents, which the named snapshots keep.
func BlameSnapshots(err error, volume string, names []string) error {
	if len(names) == 0 {
		return err
	}
	var commands []string
	for _, name := range names[:min(len(names), blamedMax)] {
		commands = append(commands, finding.Run("snapshot remove", volume+"@"+name).Text)
	}
	which := "the snapshots that keep them"
	if len(names) > blamedMax {
		which = fmt.Sprintf("the first %d of the %d snapshots that keep them", blamedMax, len(names))
	}
	return fmt.Errorf("old contents of %s cannot be read (%w); unless another server supplies them, give up %s: %s",
		volume, err, which, strings.Join(commands, " && "))
}

// Moves returns the unfinished moves, by volume.
func (m *Mover) Moves() (list []Status) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, j := range m.moves {
		list = append(list, m.statusLocked(j))
	}
	slices.SortFunc(list, func(a, b Status) int { return cmp.Compare(a.Volume, b.Volume) })
	return list
}

func (m *Mover) statusLocked(j *transfer) Status {
	obstacle := j.noDisk
	a := j.attempt
	switch {
	case a != nil && a.why != nil && j.job.State().Busy && !errors.Is(a.why, ErrCanceled):
		obstacle = fmt.Errorf("the move to disk %s is stuck: %w", j.to, a.why)
	case j.failure != nil:
		obstacle = cmp.Or(obstacle, j.failure)
	}
	st := j.status(j.to, obstacle)
	st.Requested = j.requestedDisk != ""
	if a == nil || a.why != nil {
		return st
	}
	st.Running = true
	if written := a.written.Load(); written > 0 {
		st.LeftSeconds = 1 + int64((m.Clock()-a.began).Seconds()*float64(max(0, j.DataBytes-written))/float64(written))
	}
	return st
}

// describe implements jobs.Kind.Describe.
func (m *Mover) describe(j *transfer, l *client.Job) {
	m.mu.Lock()
	defer m.mu.Unlock()
	st := m.statusLocked(j)
	l.Volume = st.Volume
	l.Detail = "from disk " + st.From
	if st.Log {
		l.Detail = "log and snapshots " + l.Detail
	}
	l.Obstacle = cmp.Or(st.Obstacle, l.Obstacle)
	switch {
	case st.Running:
		l.Detail += " to " + st.To
		l.DoneBytes = min(j.attempt.written.Load(), j.DataBytes)
		l.TotalBytes = j.DataBytes
		l.LeftSeconds = float64(st.LeftSeconds)
	case l.State == "" && l.Obstacle != "":
		l.State = client.JobWaiting
	case l.State == "":
		l.State = client.JobQueued
	}
}
