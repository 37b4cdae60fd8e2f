package uploader

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
)

// Comes from: `backup wait`, through forgotten.go. Does: has the rounds audit the volume and its snapshots, because the
// store may have lost objects since the last audit. The request cannot do that itself, because the listings of a large
// volume take longer than a request may. Goes to: the answer to that request, or to a later one.

// ErrAuditing means that the demanded audit has not ended yet.
var ErrAuditing = errors.New("a server is still checking that the store has every object of the backup")

const (
	// auditWait is how long one request waits for its audit.
	auditWait = 5 * time.Second
	// demandSlotsMax bounds the demanded audits that a server runs beside its uploads. Further volumes wait their turn.
	demandSlotsMax = 2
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

	changed chan struct{} // closed when a verdict may have changed; nil if no request has waited since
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
	d.since = order.Later(since, d.since)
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
	d.signalLocked()
}

// hasNew reports whether there are demands whose audit has not begun.
func (d *auditDemands) hasNew() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.running.ticket != d.issued
}

// begin notes that the audit for all demands so far begins.
func (d *auditDemands) begin(now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.running = demandedAudit{d.issued, now}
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
	d.running.began = order.Earlier(d.running.began, listed)
	d.passed = d.running
	d.damaged = false
}

// noteRound ends a round, and wakes the requests that wait for a verdict.
func (d *auditDemands) noteRound(damaged bool, failure error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.damaged = damaged
	d.failure = failure
	d.signalLocked()
}

func (d *auditDemands) signalLocked() {
	if d.changed != nil {
		close(d.changed)
		d.changed = nil
	}
}

func (d *auditDemands) nextChange() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.changed == nil {
		d.changed = make(chan struct{})
	}
	return d.changed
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

// awaitVerdict is like verdict, but returns ErrAuditing only when ctx ends.
func (d *auditDemands) awaitVerdict(ctx context.Context, ticket uint64, since time.Time) error {
	for {
		changed := d.nextChange() // before the verdict, so that no change is missed
		if err := d.verdict(ticket, since); !errors.Is(err, ErrAuditing) {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ErrAuditing
		}
	}
}

// awaitAudit demands an audit that begins after since, and waits briefly for its verdict.
func (a *Archiver) awaitAudit(ctx context.Context, since time.Time) error {
	ticket, isNew := a.demands.demand(since)
	if isNew {
		a.job.Wake()
	}
	ctx, cancel := context.WithTimeout(ctx, auditWait)
	defer cancel()
	return a.demands.awaitVerdict(ctx, ticket, since)
}

// beginDemandedAudit makes the audits of the volume and of its snapshots due if there are new demands, and a slot is free.
// The round must call releaseDemandSlot at its end.
func (a *Archiver) beginDemandedAudit() {
	a.hasDemandSlot = a.demands.hasNew() && a.host.Service.demandSlots.take(a.job, a.team(), demandSlotsMax)
	if a.hasDemandSlot {
		a.demands.begin(time.Now())
		a.audited.time = time.Time{}
		a.audited.suspectBeforeDemand = a.audited.suspect != nil
		a.snapshots.checked = time.Time{}
	}
}

func (a *Archiver) releaseDemandSlot() {
	if a.hasDemandSlot {
		a.hasDemandSlot = false
		a.host.Service.demandSlots.release()
	}
}

// acquireForAudit waits for one of the uploads' slots, unless this round has a slot of its own.
func (a *Archiver) acquireForAudit(ctx context.Context) (release func(), err error) {
	if a.hasDemandSlot {
		return func() {}, nil
	}
	return a.host.Service.acquire(ctx, a.team())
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
	release, err := a.acquireForAudit(ctx)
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
