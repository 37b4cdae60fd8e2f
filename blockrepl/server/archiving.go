package server

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a ticker. Does: sends committed records and periodic bases from one in-sync server. Goes to:
// package archive.
//
// The servers do not negotiate the sender. The in-sync slave with the lowest ID goes first and the master
// last. The others watch the archive and step in if it falls behind. Two concurrent senders merely store some
// records twice.

// ArchiveOptions configures the backup outside the cluster. Zero durations select the defaults.
type ArchiveOptions struct {
	Store archive.Store
	Key   archive.Key   // nil disables encryption
	Every time.Duration // interval between uploads of records; 8 MiB of records trigger one early
	Bases time.Duration // interval between bases
	Keep  archive.Keep

	audit time.Duration // replaces archiveAudit in tests
}

// Defaults of ArchiveOptions.
const (
	DefaultArchiveEvery = 10 * time.Second
	DefaultArchiveBases = 24 * time.Hour
)

const (
	// archiveTick is how often the archiver checks whether a round is due.
	archiveTick = time.Second
	// archiveRetry bounds the backoff after a failed round.
	archiveRetry = time.Minute
	// archivePatience, plus two intervals, is how long a standby waits for each server ranked before it.
	archivePatience = 10 * time.Second
	// archivesAtOnce bounds the volumes that send or audit concurrently, and with them the memory used.
	archivesAtOnce = 2
	// archiveSlowList is how long a new object may be missing from listings.
	archiveSlowList = time.Minute
	// archiveAudit is how often each server checks that the newest state is restorable.
	archiveAudit = time.Hour
	// baseRetry bounds the backoff after a failed base. It is also the wait while another server holds the
	// lock.
	baseRetry = 5 * time.Minute
)

// archiving holds the semaphores that a server's volumes share.
type archiving struct {
	sends chan struct{} // held while sending or auditing
	bases chan struct{} // held while copying a base
}

// acquire waits for a turn to send or audit.
func (s *archiving) acquire(ctx context.Context) (release func(), err error) {
	select {
	case s.sends <- struct{}{}:
		return func() { <-s.sends }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// archiver archives one volume. Its goroutine owns all fields that are neither atomic nor guarded by mu.
type archiver struct {
	v  *Volume
	o  *ArchiveOptions
	up archive.Uploader

	keeps  atomic.Bool   // this server retains records for the archive
	keep   atomic.Int64  // limit on the retained bytes
	wanted atomic.Uint64 // trim point that the loop deferred; 0 if none
	used   atomic.Bool   // the volume has been written to

	next     time.Time // of the next round
	recorded int64     // Volume.writtenBytes at the last round
	failures int       // consecutive failed rounds
	audited  auditState
	base     baseWork

	mu       sync.Mutex // guards the fields below
	status   client.ArchiveStatus
	usable   *archive.BaseName // the last base that passed an audit; nil if objects were lost since
	late     archiveLate
	baseless time.Time // since when the newest records have had no usable base; zero if they have one
	copies   bool      // a base is in progress
	waits    string    // the store error that the base is retrying, if any
}

func newArchiver(v *Volume) *archiver {
	a := &archiver{v: v, o: v.s.opt.Archive}
	a.up = archive.Uploader{Journal: archived{v}, About: a.about}
	a.keeps.Store(true) // until the first round decides
	a.keep.Store(v.opt.Keep)
	return a
}

func (a *archiver) about() archive.Head {
	o := &a.v.s.opt
	return archive.Head{Cluster: o.Cluster, Name: a.v.Name(), Size: a.v.Size(), Server: o.ID.String(), Written: o.Wall().UTC()}
}

// run ends when the volume stops.
func (a *archiver) run() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	a.v.wg.Go(func() {
		select {
		case <-a.v.stopping:
			cancel()
		case <-ctx.Done():
		}
	})
	ticker := time.NewTicker(archiveTick)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			a.dropBase(ctx)
			return
		case now := <-ticker.C:
			a.tick(ctx, now)
		}
	}
}

// tick runs a round if one is due.
func (a *archiver) tick(ctx context.Context, now time.Time) {
	if a.v.uuid.Load() == nil || a.v.commit.Load() == 0 {
		return
	}
	waits := a.v.writtenBytes.Load() - a.recorded
	if now.Before(a.next) && (a.failures > 0 || waits < archive.PartBytes) {
		return
	}
	a.recorded += waits
	err := a.round(ctx, now)
	if ctx.Err() != nil {
		return
	}
	a.next = now.Add(a.o.Every)
	if err == nil {
		a.failures = 0
	} else {
		a.failures++
		a.next = now.Add(min(archiveRetry, a.o.Every<<min(a.failures, 6)))
		a.v.logLimited(slog.LevelWarn, "the archive lacks records; they wait in the journal", "archive", a.o.Store.String(), "err", err)
	}
	a.publish(err)
}

// archiveRank returns this server's place in the order of senders, or false if it must not send. A slave
// whose image differs from the master's ranks after the other slaves, and the master ranks last.
func archiveRank(view *replica.View, differs bool) (rank int, ok bool) {
	switch view.State {
	case health.Healthy, health.Degraded, health.Suspended:
	default:
		return 0, false
	}
	master := view.Config.Master()
	last := func(id record.ServerID) int {
		if id == master {
			return 1
		}
		return 0
	}
	var ids []record.ServerID
	for _, m := range view.Config.InSync {
		ids = append(ids, m.ID)
	}
	slices.SortFunc(ids, func(a, b record.ServerID) int { return cmp.Or(cmp.Compare(last(a), last(b)), a.Compare(b)) })
	rank = slices.Index(ids, view.Self)
	ok = rank >= 0 && view.Resync == nil && !view.Blank
	switch {
	case len(ids) > 1 && view.Self == master:
		rank = len(ids)
	case differs:
		rank = len(ids) - 1
	}
	return rank, ok
}

// round reads the archive's state and, if it is this server's turn, sends records and advances the base.
func (a *archiver) round(ctx context.Context, now time.Time) error {
	view, err := a.v.ViewSoon(ctx)
	if err != nil {
		return err
	}
	rank, ok := archiveRank(&view, a.v.finding.Suspect())
	ok = ok && !a.v.isScratch()
	a.keeps.Store(ok)
	a.keep.Store(view.Config.Keep)
	if !ok || !a.v.consistent.Load() {
		a.resetLag()
		a.dropBase(ctx)
		a.setSending(false)
		return nil
	}
	if a.v.loading.Load() || !a.isUsed(ctx) { // wait for an init or a restore to finish
		a.setSending(false)
		return nil
	}
	a.up.Archive = &archive.Archive{Store: a.o.Store, Key: a.o.Key, Volume: view.Config.UUID}
	commit := archived{a.v}.Committed()
	end, seen := a.up.End()
	if seen && end.Seq == commit && a.up.HasName(a.v.Name()) && a.base.copy == nil && !a.baseDue(now) && !a.auditDue(now) {
		return nil
	}
	if err := a.up.Refresh(ctx); err != nil {
		return err
	}
	sends := a.lag(now) >= time.Duration(rank)*(archivePatience+2*a.o.Every) || a.base.copy != nil
	a.setSending(sends)
	// A standby also steps in if the servers before it send records but fail to make a base.
	if !sends && (a.baselessFor(now) < time.Duration(rank)*baseRetry || !a.baseDue(now)) {
		return a.audit(ctx, now)
	}
	if err := cmp.Or(a.send(ctx, now), a.audit(ctx, now)); err != nil {
		return err
	}
	return a.makeBase(ctx, now)
}

// isUsed reports whether the volume holds any data. A cluster rebuilt after a disaster creates an empty
// volume, whose archive could be mistaken for the lost volume's.
func (a *archiver) isUsed(ctx context.Context) bool {
	if !a.used.Load() {
		writers, err := askLoop(ctx, a.v, a.v.rep.Writers)
		hole, _ := a.v.img.IsHole(0, a.v.img.Size()) // the I/O path reports a failing image
		if err == nil && (len(writers) > 0 || !hole) {
			a.used.Store(true)
		}
	}
	return a.used.Load()
}

// send uploads all committed records.
func (a *archiver) send(ctx context.Context, now time.Time) error {
	release, err := a.v.s.archiving.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	gap, err := a.up.Send(ctx)
	if gap != "" {
		a.base.notBefore = now
		a.mu.Lock()
		a.status.Gaps++
		a.status.Gap, a.usable = gap, nil
		a.mu.Unlock()
		a.v.PostNote(&replica.Note{Text: "the archive has a gap; a new base ends it", Args: []any{"reason", gap}, Warn: true})
	}
	a.lag(now)
	return err
}

func (a *archiver) setSending(sends bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.status.Sends = sends
}

// publish records a round's result for the status.
func (a *archiver) publish(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.status.Failure = ""
	switch {
	case err != nil:
		a.status.Failure = err.Error()
		a.status.Failures++
	case a.base.failed != nil: // keep reporting it until the retry
		a.status.Failure = "there is no new base: " + a.base.failed.Error()
	}
}
