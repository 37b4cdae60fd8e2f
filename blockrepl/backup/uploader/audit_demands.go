package uploader

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// Comes from: `backup wait`, through forgotten.go. Does: has the rounds audit the volume and its snapshots, because the
// store may have lost objects since the last audit. The request cannot do that itself, because the listings of a large
// volume take longer than a request may. Goes to: the answer to that request, or to a later one.

// ErrAuditing means that the demanded audit has not ended yet.
var ErrAuditing = errors.New("a server is still checking that the store has every object of the backup")

const (
	// auditWait is how long one request waits for its audit, and auditPoll is how often it looks.
	auditWait = 5 * time.Second
	auditPoll = 20 * time.Millisecond
)

// demandedAudit is an audit that serves all demands up to a ticket.
type demandedAudit struct {
	ticket uint64
	began  time.Time
}

// auditDemands numbers the demands for an audit with tickets. Invariant: passed.ticket <= running.ticket <= issued.
type auditDemands struct {
	mu              sync.Mutex // guards the fields below
	issued          uint64
	since           time.Time // the next audit must begin after this time
	lost            uint64    // the ticket of the last demand that a lost object has caused
	running, passed demandedAudit
	damaged         bool  // the last audit has missed an object
	failure         error // the error of the last round, unless a ticket was issued since
}

// demand returns the ticket of an audit that begins after since. isNew is false if such an audit has begun already.
func (d *auditDemands) demand(since time.Time) (ticket uint64, isNew bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, audit := range []demandedAudit{d.passed, d.running} {
		if audit.began.After(since) {
			return audit.ticket, false
		}
	}
	if since.After(d.since) {
		d.since = since
	}
	d.issued++
	d.failure = nil
	return d.issued, true
}

// demandAfterLoss voids all audits that have begun so far.
func (d *auditDemands) demandAfterLoss(now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.issued++
	d.lost = d.issued
	d.since = now
}

// begin reports whether there are new demands, and notes that their audit begins.
func (d *auditDemands) begin(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.running.ticket == d.issued {
		return false
	}
	d.running = demandedAudit{d.issued, now}
	return true
}

// pending reports whether an audit has begun and not passed. Listings that began after since may serve that audit.
func (d *auditDemands) pending() (since time.Time, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.since, d.passed.ticket != d.running.ticket
}

// pass notes that the running audit has passed, by listings that began at the time listed.
func (d *auditDemands) pass(listed time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if listed.Before(d.running.began) {
		d.running.began = listed
	}
	d.passed = d.running
	d.damaged = false
}

func (d *auditDemands) noteRound(damaged bool, failure error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.damaged = damaged
	d.failure = failure
}

// verdict returns nil if the audit that demand has promised has passed, and no object was missed since.
func (d *auditDemands) verdict(ticket uint64, since time.Time) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.damaged || d.passed.ticket < d.lost:
		return fmt.Errorf("%w: the store has lost an object, and no audit has found the backup complete since", ErrUnrestorable)
	case d.passed.ticket >= ticket && !d.passed.began.Before(since):
		return nil
	case d.failure != nil:
		return fmt.Errorf("audit the backup: %w", d.failure)
	}
	return ErrAuditing
}

// awaitAudit demands an audit that begins after since, and waits briefly for its verdict.
func (a *Archiver) awaitAudit(ctx context.Context, since time.Time) error {
	ticket, isNew := a.demands.demand(since)
	if isNew {
		a.job.Wake()
	}
	ctx, cancel := context.WithTimeout(ctx, auditWait)
	defer cancel()
	for {
		err := a.demands.verdict(ticket, since)
		if !errors.Is(err, ErrAuditing) || !clock.Sleep(ctx, auditPoll) {
			return err
		}
	}
}

// beginDemandedAudit makes the audits of the volume and of its snapshots due if there are new demands.
func (a *Archiver) beginDemandedAudit() {
	if a.demands.begin(time.Now()) {
		a.audited.time = time.Time{}
		a.audited.suspectBeforeDemand = a.audited.suspect != nil
		a.snapshots.checked = time.Time{}
	}
}

// endDemandedAudit lets the server vouch once both audits have run, and the volume's audit has passed.
func (a *Archiver) endDemandedAudit() {
	switch _, pending := a.demands.pending(); {
	case !pending || a.audited.suspect != nil:
	case a.audited.suspectBeforeDemand: // the second audit of a suspect base omits the records after the first
		a.audited.suspectBeforeDemand = false
		a.audited.time = time.Time{}
		a.job.Wake()
	case !a.audited.time.IsZero() && !a.snapshots.checked.IsZero():
		a.demands.pass(time.Now())
	}
}

// sharedAudit is a passed audit of the origin's state that a clone shares.
type sharedAudit struct {
	state archive.SharedState
	began time.Time
}

// auditShared runs the demanded audit of a clone that shares its origin's backup. One audit serves all clones of that
// state on this server.
func (a *Archiver) auditShared(ctx context.Context) error {
	since, pending := a.demands.pending()
	shared := a.sharedState()
	if !pending || shared == nil {
		return nil
	}
	release, err := a.host.Service.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	for _, clone := range a.host.Service.archiversUsing(a.from) {
		if last := clone.sharedAudit.Load(); last != nil && last.state == shared.Origin && last.began.After(since) {
			a.demands.pass(last.began)
			return nil
		}
	}
	began := time.Now()
	_, err = restore.PlanShared(ctx, a.up.Archive, shared.Origin)
	switch {
	case isLoss(err):
		a.noteLoss()
	case err != nil:
		return err
	default:
		a.sharedAudit.Store(&sharedAudit{shared.Origin, began})
		a.demands.pass(began)
	}
	return nil
}
