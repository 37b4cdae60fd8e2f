package archiver

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Options configures the backup outside the cluster. Zero durations select the defaults.
type Options struct {
	Store archive.Store
	Key   archive.Key   // nil disables encryption
	Every time.Duration // interval between uploads of records; 8 MiB of records trigger one early
	Bases time.Duration // interval between bases
	Keep  archive.Keep
	Audit time.Duration // interval between checks that the newest state is restorable
}

// Defaults of Options.
const (
	DefaultEvery = 10 * time.Second
	DefaultBases = 24 * time.Hour
)

const (
	// tickEvery is how often the volume calls Tick, and the shortest interval between rounds.
	tickEvery = time.Second
	// roundRetry bounds the backoff after a failed round.
	roundRetry = time.Minute
	// standbyWait, plus two intervals, is how long a standby waits for each server ranked before it.
	standbyWait = 10 * time.Second
	// sendersMax bounds the volumes that send or audit concurrently, and with them the memory used.
	sendersMax = 2
	// listingLag is how long a new object may be missing from listings.
	listingLag = time.Minute
	// defaultAudit is how often each server checks that the newest state is restorable.
	defaultAudit = time.Hour
	// baseRetry bounds the backoff after a failed base. It is also the wait while another server holds the
	// lock.
	baseRetry = 5 * time.Minute
)

// Slots holds the semaphores that a server's volumes share.
type Slots struct {
	sends chan struct{} // held while sending or auditing
	bases chan struct{} // held while copying a base
}

// NewSlots returns the semaphores for one server.
func NewSlots() *Slots { return &Slots{make(chan struct{}, sendersMax), make(chan struct{}, 1)} }

// acquire waits for a turn to send or audit.
func (s *Slots) acquire(ctx context.Context) (release func(), err error) {
	select {
	case s.sends <- struct{}{}:
		return func() { <-s.sends }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Archiver archives one volume. Its job owns all fields that are neither atomic nor guarded by mu.
type Archiver struct {
	v    Volume
	host Host
	o    Options
	up   archive.Uploader

	keeps  atomic.Bool   // this server retains records for the archive
	keep   atomic.Int64  // limit on the retained bytes
	wanted atomic.Uint64 // trim point that the loop deferred; 0 if none
	used   atomic.Bool   // the volume has been written to

	options atomic.Pointer[option.Values] // for the head, as of the last round

	job      *jobs.Job    // runs the rounds
	recorded atomic.Int64 // State.WrittenBytes at the last round; negative before the first
	audited  auditState
	base     baseWork

	mu       sync.Mutex // guards the fields below
	status   client.ArchiveStatus
	usable   *archive.BaseName // the last base that passed an audit; nil if objects were lost since
	late     lagTimer
	baseless time.Time // since when the newest records have had no usable base; zero if they have one
	copies   bool      // a base is in progress
	waits    string    // the store error that the base is retrying, if any
}

// New returns the archiver of v, which must have an image.
func New(v Volume, host Host, o Options) *Archiver {
	o.Every, o.Bases, o.Audit = cmp.Or(o.Every, DefaultEvery), cmp.Or(o.Bases, DefaultBases), cmp.Or(o.Audit, defaultAudit)
	a := &Archiver{v: v, host: host, o: o}
	a.up = archive.Uploader{Journal: records{a}, About: a.about}
	a.keeps.Store(true) // until the first round decides
	a.keep.Store(host.KeepBytes)
	a.options.Store(new(option.Values))
	a.recorded.Store(-archive.PartBytes)
	a.job = host.Jobs.Add(jobs.Kind{Name: "backup", Routine: true, Every: max(o.Every, tickEvery), Describe: a.describe,
		Retry: backoff.Between(max(2*o.Every, tickEvery), roundRetry)}, a.step)
	return a
}

// archivedOptions returns the options that a restore gives back, unless they have their defaults.
func archivedOptions(st *wire.State, historySeconds int64) option.Values {
	r := option.Report(&st.Roster)
	r.HistorySeconds = &historySeconds
	all := option.OfReport(&r).With(option.Of(&client.CreateRequest{Shared: st.Shared}))
	return all.Changed().Only(func(o *option.Option) bool { return o.Archived })
}

func (a *Archiver) about() archive.Head {
	o := &a.host
	return archive.Head{Cluster: o.Cluster, Name: a.v.Name(), Size: a.v.State().Size, Options: *a.options.Load(), Server: o.Self.String(), Written: o.Wall().UTC()}
}

// Close abandons the base in progress. The jobs must have stopped.
func (a *Archiver) Close() { a.dropBase(a.host.Jobs.Context()) }

// Tick starts the lag timers even if no status is requested, and a round if many records wait.
func (a *Archiver) Tick() {
	if a.keeps.Load() {
		a.lag(time.Now())
	}
	if state := a.v.State(); state.Committed > 0 && state.WrittenBytes-a.recorded.Load() >= archive.PartBytes && a.job.State().Failures == 0 {
		a.job.Wake()
	}
}

// step runs a round, once the volume has a record.
func (a *Archiver) step(ctx context.Context) error {
	state := a.v.State()
	if !state.Created || state.Committed == 0 {
		return nil
	}
	a.recorded.Store(state.WrittenBytes)
	err := a.round(ctx, time.Now())
	if ctx.Err() != nil {
		return nil
	}
	if err != nil {
		a.v.Warn("the archive lacks records; they wait in the journal", "archive", a.o.Store.String(), "err", err)
	}
	a.publish(err)
	return err
}

// senderRank returns this server's place in the order of senders, or false if it must not send. A slave
// whose image differs from the master's ranks after the other slaves, and the master ranks last.
func senderRank(status *replica.Status, differs bool) (rank int, ok bool) {
	switch status.State {
	case health.Healthy, health.Degraded, health.Suspended:
	default:
		return 0, false
	}
	master := status.Config.Master()
	last := func(id record.ServerID) int {
		if id == master {
			return 1
		}
		return 0
	}
	var ids []record.ServerID
	for _, m := range status.Config.InSync {
		ids = append(ids, m.ID)
	}
	slices.SortFunc(ids, func(a, b record.ServerID) int { return cmp.Or(cmp.Compare(last(a), last(b)), a.Compare(b)) })
	rank = slices.Index(ids, status.Self)
	ok = rank >= 0 && status.Resync == nil && !status.Blank
	switch {
	case len(ids) > 1 && status.Self == master:
		rank = len(ids)
	case differs:
		rank = len(ids) - 1
	}
	return rank, ok
}

// round reads the archive's state and, if it is this server's turn, sends records and advances the base.
func (a *Archiver) round(ctx context.Context, now time.Time) error {
	status, err := a.v.StatusSoon(ctx)
	if err != nil {
		return err
	}
	rank, ok := senderRank(&status, a.v.Suspect())
	ok = ok && !a.v.IsScratch()
	a.keeps.Store(ok)
	a.keep.Store(status.Config.Keep)
	a.options.Store(new(archivedOptions(&status.Config, a.v.History())))
	if !ok || !a.v.State().Consistent {
		a.resetLag()
		a.dropBase(ctx)
		a.setSending(false)
		return nil
	}
	if a.v.State().Loading || !a.isUsed(ctx) { // wait for an init or a restore to finish
		a.setSending(false)
		return nil
	}
	a.up.Archive = &archive.Archive{Store: a.o.Store, Key: a.o.Key, Volume: status.Config.UUID, Gate: a.host.Gate}
	commit := records{a}.Committed()
	end, seen := a.up.End()
	if seen && end.Seq == commit && a.up.IsCurrent() && a.base.copy == nil && !a.baseDue(now) && !a.auditDue(now) {
		return nil
	}
	if err := a.up.Refresh(ctx); err != nil {
		return err
	}
	sends := a.lag(now) >= time.Duration(rank)*(standbyWait+2*a.o.Every) || a.base.copy != nil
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
func (a *Archiver) isUsed(ctx context.Context) bool {
	if !a.used.Load() {
		writers, err := a.v.Writers(ctx)
		hole, _ := a.host.Image.IsHole(0, a.host.Image.Size()) // the I/O path reports a failing image
		if err == nil && (len(writers) > 0 || !hole) {
			a.used.Store(true)
		}
	}
	return a.used.Load()
}

// send uploads all committed records.
func (a *Archiver) send(ctx context.Context, now time.Time) error {
	release, err := a.host.Slots.acquire(ctx)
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
		a.v.PostNote(&replica.Note{Text: replica.NoteArchiveGap, Args: []any{"reason", gap}, Warn: true})
	}
	a.lag(now)
	return err
}

func (a *Archiver) setSending(sends bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.status.Sends = sends
}

// publish records a round's result for the status.
func (a *Archiver) publish(err error) {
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
