package uploader

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the sender's rounds. Does: checks that the store
// still lists every object needed to restore the newest state; this check is an audit. Goes to: the status, and the
// schedule of bases (full backups).

// auditState is the outcome of the last audit.
type auditState struct {
	time    time.Time  // when the audit ran; zero forces the next audit
	end     record.Pos // the archive's last record at that audit
	suspect *suspectBase
	// suspectBeforeDemand is set if the base was suspect already when the demanded audit began.
	suspectBeforeDemand bool
}

const (
	// busyAudit and idleAudit are the default intervals between a server's audits of a volume's archive. auditEvery
	// chooses between them.
	busyAudit = time.Hour
	idleAudit = 24 * time.Hour
	// While a volume has no usable base (full backup), the interval between its audits is the time without a base
	// divided by baselessShare, and at most baselessAuditMax.
	baselessShare    = 10
	baselessAuditMax = 10 * time.Minute
)

// suspectBase is a base that failed an audit. Listings may lag behind writes, so the objects count as lost only
// if a later audit of the same range fails too.
type suspectBase struct {
	name      archive.BaseName
	end       archive.TimedPos
	recheck   time.Time
	confirmed bool
}

func (a *Archiver) auditDue(now time.Time) bool { return now.Sub(a.audited.time) >= a.auditEvery(now) }

// auditEvery returns the current interval between audits. An audit lists all of a volume's objects, so it runs
// every hour only while the volume is written to.
func (a *Archiver) auditEvery(now time.Time) time.Duration {
	_, usable := a.usableBase()
	end, _ := a.up.End()
	every := min(cmp.Or(a.o.Audit, busyAudit), a.o.Bases)
	switch {
	case !usable:
		return min(a.baselessFor(now)/baselessShare, baselessAuditMax, every)
	case a.audited.suspect != nil:
		return 0
	case a.o.Audit == 0 && every == busyAudit && end.Pos == a.audited.end:
		return idleAudit
	}
	return every
}

// audit lists the archive's bases (full backups) and checks that the newest one can be restored. It does nothing unless
// an audit is due.
func (a *Archiver) audit(ctx context.Context, now time.Time) error {
	if !a.auditDue(now) {
		return nil
	}
	bases, err := a.up.Archive.Bases(ctx)
	if err != nil {
		return err
	}
	if now.Sub(a.base.madeAt) < listingLag && !slices.Contains(bases, a.base.made) {
		bases = append(bases, a.base.made)
	}
	var usable *archive.BaseName
	if newest, ok := a.up.Newest(bases); !ok {
		a.audited.suspect = nil
	} else if usable, err = a.auditBase(ctx, newest, now); err != nil {
		return err
	}
	if usable != nil && (a.usable == nil || *usable != *a.usable) {
		a.base.failed = nil // forget this server's failure, because another server may have made the base
	}
	damaged := a.audited.suspect != nil && a.audited.suspect.confirmed
	gone := a.usable != nil && !slices.Contains(bases, *a.usable)
	a.base.lost = usable == nil && (a.base.lost || damaged || gone)
	end, _ := a.up.End()
	a.audited.time = now
	a.audited.end = end.Pos
	a.noteExpired(ctx, bases, now)
	a.watchBases(ctx, bases, now)
	if usable != nil {
		defer a.wantRetention()
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	a.usable = usable
	if a.status.Bases != len(bases) { // another host has pruned, or a restart may have lost a request
		a.host.Service.Recount(a.v.UUID())
	}
	a.status.Bases = len(bases)
	a.status.Oldest = time.Time{}
	for _, b := range bases {
		if at := time.Unix(0, b.Time).UTC(); a.status.Oldest.IsZero() || at.Before(a.status.Oldest) {
			a.status.Oldest = at
		}
	}
	return nil
}

// auditBase checks the newest base, and returns the base to rely on from now on, or nil.
func (a *Archiver) auditBase(ctx context.Context, name archive.BaseName, now time.Time) (*archive.BaseName, error) {
	end, _ := a.up.End()
	suspect := a.audited.suspect
	again := suspect != nil && suspect.name == name
	if again && now.Before(suspect.recheck) {
		return a.usable, nil
	}
	if again {
		end = suspect.end
	}
	release, err := a.acquireForAudit(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	err = a.up.Archive.Audit(ctx, name, end, &a.watch)
	if err == nil {
		a.audited.suspect = nil
		return &name, nil
	}
	if !archive.IsDamage(err) {
		return nil, err
	}
	if errors.Is(err, archive.ErrReplaced) && (!again || !suspect.confirmed) {
		a.noteTampering(err.Error())
	}
	a.audited.suspect = &suspectBase{name, end, now.Add(min(listingLag, a.o.Bases/4)), again}
	if !again {
		return a.usable, nil
	}
	if !suspect.confirmed {
		a.v.Warn("the archive has lost objects and needs a new base (full backup)", "archive", a.o.Store.String(), "err", err)
		a.recheckClones()
	}
	return nil, nil
}

// usableBase returns the audited base from which the archive's newest records can be restored.
func (a *Archiver) usableBase() (archive.BaseName, bool) {
	timeline, _ := a.up.Timeline()
	if !a.coversLocked(timeline) { // a.mu is not needed, because only this goroutine writes a.usable
		return archive.BaseName{}, false
	}
	return *a.usable, true
}

// coversLocked reports whether the last audited base lies on the timeline, which is a gapless run of archived records.
// A gap starts a new timeline, which needs its own base. So does a break, because earlier bases may hold wrong blocks.
func (a *Archiver) coversLocked(timeline archive.Timeline) bool {
	return a.usable != nil && timeline.Contains(*a.usable) && a.usable.From.Seq >= a.v.LastBreak()
}
