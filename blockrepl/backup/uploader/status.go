package uploader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: status requests, and the volume's periodic call of Tick. Does: computes the archive's lag on demand,
// because the archiver may be blocked on a hung store. Goes to: the status.

// report returns this server's view of the volume's backups, for Switch.Status. It returns nil if this server may not
// send the volume.
func (a *Archiver) report() *client.ArchiveStatus {
	if why := a.leftOut(); why != "" {
		return &client.ArchiveStatus{Archive: a.o.Store.String(), LeftOut: why}
	}
	ctx, cancel := context.WithTimeout(context.Background(), tickEvery)
	defer cancel()
	keepsRecords := a.keepsRecords.Load()
	// Ask the volume whether this server may send, unless keepsRecords says so already. That flag may be wrong before
	// the first committed record, because no round updates it until then. A witness that has an image is an example.
	if !keepsRecords || a.v.State().Committed == 0 {
		status, err := a.v.StatusSoon(ctx)
		if err != nil || !maySend(&status) {
			return nil
		}
	}
	if !keepsRecords {
		// Report the archive as not examined yet. This server may send, but begins only with its next round, as just
		// after a standby's activation.
		return &client.ArchiveStatus{Archive: a.o.Store.String(), Unseen: true}
	}
	late := a.lag(time.Now())
	var st *client.ArchiveStatus
	if heard := a.role.heard.Load(); heard != nil {
		st = a.heardStatus(heard)
	} else {
		st = a.ownStatus(ctx)
		a.reportUnproven(st)
		a.reportSharing(st)
		a.reportFork(st)
	}
	used, _ := a.isUsed(ctx)
	last := records{a}.Committed()
	if log := a.v.Journal(); log != nil {
		last = max(last, log.Last().Seq) // count uncommitted records too, because a slave learns of a commit later than the client does
	}
	used = used && !(st.Unused && st.HasAll(uint64(last))) // an image without holes seems used, but the sender's may show that it is not
	st.Archive = a.o.Store.String()
	st.Sends = a.isSender() && used
	st.Failure = cmp.Or(st.Failure, a.host.Service.heartbeatFailure())
	st.Unused = !used
	st.Unseen = st.Unseen && used
	st.LagRecords, st.LagSeconds = 0, 0
	if used && uint64(last) > st.Number {
		st.LagRecords = uint64(last) - st.Number
		st.LagSeconds = late.Seconds()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	st.Lock = a.lockStatusLocked(time.Now())
	st.Tampering = a.tamperingLocked()
	if !st.Sends { // only the sender prunes, and cluster-wide reports count each hold once
		st.Unpruned = ""
		st.Held = nil
	}
	return st
}

// heardStatus returns the status of another server that is or was the sender, with this server's own failures.
func (a *Archiver) heardStatus(heard *Progress) *client.ArchiveStatus {
	st := *heard.Status
	outdated := a.stateVersion().IsAfter(heard.Version)
	st.Unseen = st.Unseen || st.Unused || st.LeftOut != ""
	st.LeftOut = ""
	st.BehindGap = st.BehindGap || st.Bases > 0 && st.Number < uint64(a.v.LastBreak()) // the sender may not have known of the break
	a.mu.Lock()
	defer a.mu.Unlock()
	if st.BaselessSeconds > 0 && !a.baselessSince.IsZero() {
		st.BaselessSeconds = time.Since(a.baselessSince).Seconds()
	}
	if st.Description != nil {
		d := *st.Description
		if outdated {
			d.Number = 0
			a.outdatedSince = cmp.Or(a.outdatedSince, time.Now())
		}
		if !a.outdatedSince.IsZero() {
			d.LagSeconds = time.Since(a.outdatedSince).Seconds()
		}
		st.Description = &d
	}
	st.Failures, st.Gaps, st.Gap = a.status.Failures, a.status.Gaps, a.status.Gap
	if a.isSender() {
		st.Failure = cmp.Or(a.status.Failure, a.describeFailure)
	}
	return &st
}

// adoptTimers continues the sender's timers, so that a change of the sender does not hide for how long something is missing.
func (a *Archiver) adoptTimers(st *client.ArchiveStatus) {
	since := func(seconds float64) time.Time {
		if seconds == 0 {
			return time.Time{}
		}
		return time.Now().Add(-time.Duration(seconds * float64(time.Second)))
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if st.BaselessSeconds > 0 || st.Has(st.Number) { // the sender reports 0 during each attempt at a base too
		a.baselessSince = since(st.BaselessSeconds)
	}
	a.outdatedSince = since(cmp.Or(st.Description, new(client.DescriptionStatus)).LagSeconds)
}

// ownStatus returns what this server has itself seen in the store.
func (a *Archiver) ownStatus(ctx context.Context) *client.ArchiveStatus {
	described := a.described(ctx, time.Now())
	proof := a.proofStatus()
	timeline, seen := a.up.Timeline()
	if !a.up.Agrees() { // the numbers of another history say nothing about this one
		timeline = archive.Timeline{}
	}
	end := timeline.To
	a.mu.Lock()
	defer a.mu.Unlock()
	st := a.status
	st.BehindGap = st.Bases > 0 && !a.coversLocked(timeline)
	st.BaseElsewhere = st.BaseElsewhere && !a.baselessSince.IsZero()
	if st.Failure == "" && a.baseObstacle != "" {
		st.Failure = "there is no new base: " + a.baseObstacle
	}
	if kind := a.v.Filling(); st.Failure == "" && kind != "" && !a.baselessSince.IsZero() && time.Since(a.baselessSince) >= baseRetry {
		st.Failure = "there is no new base (full backup) while the volume is " + kind.Activity() + "; if that was interrupted, repeat the command"
	}
	st.Description = described
	st.Proof = proof
	st.PrunedElsewhere = a.o.Keep.Elsewhere
	st.Failure = cmp.Or(st.Failure, a.describeFailure)
	st.Number = uint64(end.Seq)
	st.Unseen = !seen
	if end.Seq != 0 {
		st.Newest = time.Unix(0, end.Time).UTC()
	}
	if !a.baselessSince.IsZero() && (!a.makingBase || a.baseObstacle != "") {
		st.BaselessSeconds = time.Since(a.baselessSince).Seconds()
	}
	return &st
}

// describe implements jobs.Kind.Describe. The backup job is listed as more than routine work while this server has
// records to send.
func (a *Archiver) describe(j *client.Job) {
	timeline, _ := a.up.Timeline()
	committed := records{a}.Committed()
	a.mu.Lock()
	defer a.mu.Unlock()
	j.Obstacle = cmp.Or(j.Obstacle, a.status.Failure, a.baseObstacle)
	if a.isSender() && a.used.Load() && a.sharedState() == nil && committed > timeline.To.Seq {
		j.Detail = fmt.Sprintf("(records %d to %d)", timeline.To.Seq+1, committed)
		j.Routine = false
	}
}

// lag returns how long committed records have been waiting for the archive. It also updates that timer, and the timer
// of how long there has been no usable base.
func (a *Archiver) lag(now time.Time) time.Duration {
	if !a.used.Load() {
		return 0
	}
	timeline, _ := a.up.Timeline()
	a.mu.Lock()
	defer a.mu.Unlock()
	if heard := a.role.heard.Load(); heard != nil {
		return a.late.update(record.Seq(heard.Status.Number), records{a}.Committed(), now)
	}
	shared := a.sharedState()
	if shared != nil {
		timeline.To.Seq = shared.Last
	}
	switch {
	case shared != nil || a.coversLocked(timeline):
		a.baselessSince = time.Time{}
	case a.baselessSince.IsZero():
		a.baselessSince = now
	}
	return a.late.update(timeline.To.Seq, records{a}.Committed(), now)
}

// baselessFor returns how long the newest records have had no usable base.
func (a *Archiver) baselessFor(now time.Time) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.baselessSince.IsZero() {
		return 0
	}
	return now.Sub(a.baselessSince)
}

// resetLag resets the timers that measure the archive's lag. A server calls it while it may not send, as when it is out
// of sync.
func (a *Archiver) resetLag() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.late = lagTimer{}
	a.baselessSince = time.Time{}
	a.outdatedSince = time.Time{}
}

// lagTimer measures how long committed records have been waiting for the archive.
type lagTimer struct {
	seq   record.Seq // the last committed record when the timer started, which the archive still lacks; 0 if there is no lag
	since time.Time
}

func (l *lagTimer) update(end, commit record.Seq, now time.Time) time.Duration {
	if end >= commit {
		*l = lagTimer{}
		return 0
	}
	if l.seq <= end {
		*l = lagTimer{commit, now}
	}
	return max(0, now.Sub(l.since))
}

// awaitMax, plus three times Options.Every, bounds Await. It leaves time for another server to take over the sending.
const awaitMax = 5 * time.Minute

// ErrIdle means that this server neither sends the volume to the archive nor is ready to take over the sending.
var ErrIdle = errors.New("the server does not archive the volume")

// Await waits until the records up to number can be restored from the archive.
func (s *Switch) Await(ctx context.Context, number uint64) error {
	for began := time.Now(); ; {
		a := s.now.Load()
		st := s.Status()
		waited := time.Since(began).Round(time.Second)
		switch {
		case a == nil || st == nil || st.LeftOut != "":
			return ErrIdle
		case st.Has(number):
			return nil
		case waited >= awaitMax+3*a.o.Every:
			return fmt.Errorf("the current state is still not restorable after %v: %s", waited, cmp.Or(st.Failure, wording.ProofTrouble(st.Proof, "the backup"), "the archive lacks records or a base (full backup)"))
		case !clock.Sleep(ctx, tickEvery):
			return ctx.Err()
		}
	}
}
