package relocate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/store/book"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Step 2 of a move: starts, cancels and retries the moves of one server. Only the draining flag of a disk is stored.
// After a restart the moves start over.

const (
	// triesMax is how often a move fails before it counts as blocked. An ordered one is then given up.
	triesMax = 3
	// retryMax is the longest pause between two attempts, which may each copy most of the image.
	retryMax = 10 * time.Minute
	// rebuildWaits is how long, in multiples of Patience, an image that has failed waits for package disks to rebuild it.
	rebuildWaits = 10
	// blockedKept is how long an ordered move is reported after it was given up.
	blockedKept = time.Minute
)

// Host is the server of a Mover.
type Host interface {
	// Draining returns the disks that are being drained. It does not block.
	Draining() []string
	// Copies returns the copies on the given disks.
	Copies(ctx context.Context, disks []string) []Copy
	// Prepare creates a blank image for a copy on another disk.
	Prepare(ctx context.Context, c Copy, disk string) (Target, error)
	// Go runs f in a goroutine that the server waits for, unless the server is stopping.
	Go(f func(context.Context))
	// Ended reports an attempt. err is nil if the copy has moved.
	Ended(st Status, err error)
}

// Options configures a Mover.
type Options struct {
	Host  Host
	Book  *book.Book
	Pacer *pacer.Server // may be nil
	// Patience bounds each wait of a change to the image, and is the first pause after a failure.
	Patience time.Duration
	Clock    func() time.Duration // monotonic
}

// Mover moves the copies of one server. It is safe for concurrent use, and has no goroutine at rest.
type Mover struct {
	Options
	mu   sync.Mutex // guards jobs and their fields; never held while blocking
	jobs map[record.VolumeID]*job
}

// job is a copy that should move.
type job struct {
	Copy
	ordered string // the disk that the operator's plan names, or "" in a drain
	to      string
	noDisk  error
	// readableAt is when the image was last known to work, or when the job began.
	readableAt time.Duration

	attempt  *attempt // nil unless one is running
	failure  error
	failures int
	failedOn []string
	retryAt  time.Duration
}

type attempt struct {
	progress
	began    time.Duration
	cancel   context.CancelCauseFunc
	canceled bool // it may be stuck on a disk that hangs, and takes no turn
	ended    bool // the next round removes it, so that no round sees the new disk together with the old figures
	err      error
}

// ErrCanceled is the reason of a move that is no longer wanted.
var ErrCanceled = errors.New("the move is no longer wanted")

// New returns a Mover.
func New(o Options) *Mover { return &Mover{Options: o, jobs: map[record.VolumeID]*job{}} }

// Order queues the move of a copy to a disk. It does nothing if the copy is moving already.
func (m *Mover) Order(c Copy, disk string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if j := m.jobs[c.ID]; j == nil || j.ordered != "" && j.attempt == nil {
		m.jobs[c.ID] = &job{Copy: c, ordered: disk, to: disk, readableAt: m.Clock()}
	}
}

// Round starts and cancels moves, so that at most limit run. It reports whether any is left. It belongs to one caller.
func (m *Mover) Round(ctx context.Context, limit int) (active bool) {
	draining := m.Host.Draining()
	sources, known := m.beginRound(draining)
	if len(sources) == 0 {
		return false
	}
	copies := m.Host.Copies(ctx, sources)
	if len(copies)+len(known) == 0 {
		return false
	}
	sheet := m.Book.Sheet(record.VolumeID{})
	largestFirst(copies)
	m.mu.Lock()
	defer m.mu.Unlock()
	waiting := m.updateLocked(copies, draining, known)
	limit -= m.superviseLocked(sheet.Disks())
	for _, j := range waiting {
		if m.assignLocked(j, sheet) && limit > 0 && m.Clock() >= j.retryAt {
			m.startLocked(j, j.claimOf(j.to, sheet))
			limit--
		}
	}
	return len(m.jobs) > 0
}

// claimOf is the job's claim to one of the sheet's disks, or to any if disk is "".
func (j *job) claimOf(disk string, sheet *book.Sheet) book.Claim {
	c := j.claim(j.failedOn)
	for _, d := range sheet.Disks() {
		if disk != "" && d.Name != disk {
			c.Except = append(c.Except, d.Name)
		}
	}
	return c
}

// assignLocked plans the disk of a waiting job. It reports whether the move could start.
func (m *Mover) assignLocked(j *job, sheet *book.Sheet) bool {
	if j.Unreadable == "" {
		j.readableAt = m.Clock()
	}
	if m.Clock()-j.readableAt > rebuildWaits*m.Patience {
		j.noDisk = errors.New(j.Unreadable)
	} else {
		to, err := sheet.Take(j.claimOf(j.ordered, sheet))
		j.to, j.noDisk = to.Name, err
	}
	if j.noDisk != nil && j.ordered != "" { // the plan is out of date
		j.failure, j.failures, j.retryAt = j.noDisk, triesMax, m.Clock()+blockedKept
	}
	return j.noDisk == nil && j.Unreadable == ""
}

// beginRound collects the attempts that have ended. It returns the disks to look at, and the jobs so far.
func (m *Mover) beginRound(draining []string) (sources []string, known []*job) {
	m.mu.Lock()
	defer m.mu.Unlock()
	sources = slices.Clone(draining)
	for id, j := range m.jobs {
		if a := j.attempt; a != nil && a.ended {
			j.attempt = nil
			if a.err != nil && !errors.Is(a.err, ErrCanceled) {
				m.failLocked(j, a.err)
			}
		}
		if j.givenUp() && m.Clock() >= j.retryAt {
			delete(m.jobs, id)
			continue
		}
		sources, known = append(sources, j.Disk), append(known, j)
	}
	slices.Sort(sources)
	return slices.Compact(sources), known
}

func (m *Mover) failLocked(j *job, err error) {
	j.failure, j.failures = fmt.Errorf("the move to disk %s failed: %w", j.to, err), j.failures+1
	j.retryAt = m.Clock() + min(m.Patience<<min(j.failures-1, 20), retryMax)
	if j.givenUp() {
		j.retryAt = m.Clock() + blockedKept
	}
	if !slices.Contains(j.failedOn, j.to) {
		j.failedOn = append(j.failedOn, j.to)
	}
}

func (j *job) givenUp() bool { return j.ordered != "" && j.failures >= triesMax }

// updateLocked adds and removes jobs, and returns those that wait.
func (m *Mover) updateLocked(copies []Copy, draining []string, known []*job) (waiting []*job) {
	wanted := map[*job]bool{}
	for _, c := range copies {
		j, drained := m.jobs[c.ID], slices.Contains(draining, c.Disk)
		if drained && (j == nil || j.attempt == nil && (j.Disk != c.Disk || j.ordered != "")) {
			j = &job{Copy: c, readableAt: m.Clock()}
			m.jobs[c.ID] = j
		}
		if j == nil || j.Disk != c.Disk || !drained && j.ordered == "" {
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
		} else if !wanted[j] && m.jobs[j.ID] == j {
			delete(m.jobs, j.ID)
		}
	}
	// A copy that is leaving the server must not take the place of one that was to stay.
	slices.SortStableFunc(waiting, func(a, b *job) int { return cmp.Compare(a.leaves(), b.leaves()) })
	return waiting
}

func (j *job) leaves() int {
	if j.noDisk != nil {
		return 1
	}
	return 0
}

// superviseLocked cancels the attempts whose target has become unfit, and counts the others.
func (m *Mover) superviseLocked(disks []placement.Disk) (running int) {
	for _, j := range m.jobs {
		a := j.attempt
		if a == nil {
			continue
		}
		switch d := placement.FindDisk(disks, j.to); {
		case d == nil || d.Draining:
			a.stop(errors.New("that disk is being drained"))
		case d.Unfit != "":
			a.stop(errors.New(d.Unfit))
		}
		if !a.canceled {
			running++
		}
	}
	return running
}

func (a *attempt) stop(why error) {
	a.cancel(why)
	if !a.canceled && !a.ended {
		a.canceled, a.err = true, why
	}
}

func (m *Mover) startLocked(j *job, claim book.Claim) {
	ctx, cancel := context.WithCancelCause(context.Background())
	a := &attempt{began: m.Clock(), cancel: cancel}
	j.attempt = a
	c, st := j.Copy, m.statusLocked(j)
	m.Host.Go(func(running context.Context) {
		defer context.AfterFunc(running, func() { cancel(errors.New("the server stops")) })()
		defer cancel(nil)
		err := m.move(ctx, c, claim, &a.progress)
		defer m.Host.Ended(st, err)
		m.mu.Lock()
		defer m.mu.Unlock()
		a.ended, a.err = true, err
	})
}

// move books the space that the round has planned, and moves the copy. A canceled move returns its space at once, even
// if it is stuck.
func (m *Mover) move(ctx context.Context, c Copy, claim book.Claim, p *progress) error {
	key := book.Key("move", c.ID)
	claim.Arrived = p.written.Load
	to, err := m.Book.Take(key, claim)
	if err != nil {
		return err
	}
	defer m.Book.Return(key)
	defer context.AfterFunc(ctx, func() { m.Book.Return(key) })()
	t, err := m.Host.Prepare(ctx, c, to.Name)
	if err != nil {
		return err
	}
	defer t.Close()
	if err := run(ctx, t, m.Pacer.NewGate(pacer.Drain), m.Patience, p); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// Moves returns the unfinished moves, by volume.
func (m *Mover) Moves() (list []Status) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, j := range m.jobs {
		list = append(list, m.statusLocked(j))
	}
	slices.SortFunc(list, func(a, b Status) int { return cmp.Compare(a.Volume, b.Volume) })
	return list
}

func (m *Mover) statusLocked(j *job) Status {
	obstacle, a := j.noDisk, j.attempt
	switch {
	case a != nil && a.canceled && !a.ended && !errors.Is(a.err, ErrCanceled):
		obstacle = fmt.Errorf("the move to disk %s is stuck: %w", j.to, a.err)
	case j.failures >= triesMax:
		obstacle = cmp.Or(obstacle, j.failure)
	}
	st := j.status(j.to, obstacle)
	st.Ordered = j.ordered != ""
	if a == nil || a.canceled {
		return st
	}
	st.Running = true
	if written := a.written.Load(); written > 0 {
		st.LeftSeconds = 1 + int64((m.Clock()-a.began).Seconds()*float64(max(0, j.DataBytes-written))/float64(written))
	}
	return st
}
