package uploader

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Options configures the backup outside the cluster. Zero durations select the defaults.
type Options struct {
	// Settings is what the operator has configured, for reports. The archiver goes only by the other fields.
	Settings Settings

	Store objstore.Store
	Key   archive.Key   // nil disables encryption
	Every time.Duration // interval between uploads of records; 8 MiB of records trigger one early
	Bases time.Duration // interval between bases (full backups)
	Keep  retention.Keep
	Lock  objstore.Retention // the object lock to keep on the backups; Store must come from objstore.WithRetention with it
	Audit time.Duration      // interval between checks that the newest state is restorable; by default see auditEvery
	// CopyClones gives every clone backups of its own, even if it could share its origin's.
	CopyClones bool
}

// Defaults of Options.
const (
	DefaultEvery = 10 * time.Second
	DefaultBases = 24 * time.Hour
)

const (
	// tickEvery is how often the volume calls Switch.Tick, and the shortest interval between two rounds of uploading.
	tickEvery = time.Second
	// roundRetry bounds the backoff after a failed round.
	roundRetry = time.Minute
	// sendersMax bounds the volumes that send or run a routine audit concurrently, and with them the memory used.
	sendersMax = 2
	// listingLag is how long a new object may be missing from the store's listings.
	listingLag = time.Minute
	// refreshEvery is how long a server that keeps sending relies on its own knowledge of where the archive ends.
	refreshEvery = time.Minute
	// baseRetry bounds the backoff after a failed base (full backup), and while another server holds
	// the archive's lock for making a base.
	baseRetry = 5 * time.Minute
)

// Archiver backs up one volume to the archive. The job that runs its rounds owns all fields that are neither atomic nor
// guarded by mu, except role, describing, heartbeatState and retaining.
type Archiver struct {
	v    Volume
	host Host
	o    Options
	from *Options // the Service's settings; o is a copy of them with the defaults filled in
	up   archive.Uploader

	keepsRecords atomic.Bool   // this server keeps records in its journal until the archive has them
	keep         atomic.Int64  // limit on the journal's bytes that are kept for the archive
	wanted       atomic.Uint64 // the record up to which the volume wanted to trim its journal, but could not yet; 0 if none
	used         atomic.Bool   // the volume has been written to

	shared            atomic.Bool                         // the volume's option "shared", once describeStep has read it
	stored            atomic.Pointer[archive.Description] // the archive's description of the volume, as last read or written; nil if unknown or missing
	rereadDescription atomic.Bool                         // the store lists another description than the one last read, so it must be read again
	role              role
	describing        describing
	heartbeatState    heartbeatState
	retaining         retaining
	proving           proofWork

	refreshed     time.Time // when this server last read where the archive ends; zero unless it has sent all records since
	auditWanted   atomic.Bool
	hasBegun      bool // this round is the server's first as the sender
	hasDemandSlot bool // this round holds one of Service.demandSlots

	pause        atomic.Pointer[string] // why the uploads are paused; nil if they are not
	pauseChecked time.Time              // when a paused round last looked for expired backups

	jobs               *jobs.Runner
	job                *jobs.Job    // runs the rounds
	describer          *jobs.Job    // runs describeStep
	writtenAtLastRound atomic.Int64 // State.WrittenBytes at the last round; negative before the first round
	audited            auditState
	demands            auditDemands
	sharedAudit        atomic.Pointer[sharedAudit]
	watch              archive.Watch
	watchedBases       baseWatch
	base               baseWork
	snapshots          snapshotWork
	holds              holdsCheck
	sharing            sharing

	mu            sync.Mutex // guards the fields below
	status        client.ArchiveStatus
	usable        *archive.BaseName // the last base (full backup) that passed an audit; nil if objects were lost since
	late          lagTimer
	baselessSince time.Time // since when the newest records have had no usable base; zero if they have one
	makingBase    bool      // a base (full backup) is being made
	baseObstacle  string    // the store error that the base is retrying, if any
	noBaseSince   time.Time // when the last attempt at a base ended, or else when the Archiver was made

	tampering      string    // a sign that somebody has changed the backups
	tamperingUntil time.Time // until when the status reports it

	covers          map[snapshotID]restore.Cover // how each named snapshot can be restored, as of the last check
	copiesSnapshot  bool                         // the base of a snapshot is making progress
	outdatedSince   time.Time                    // since when the archive has lacked the current description or a snapshot; zero if it lacks neither
	describeFailure string                       // the error of the last attempt to store the description, or ""
}

func newArchiver(v Volume, host Host, from *Options) *Archiver {
	o := *from
	o.Every = cmp.Or(o.Every, DefaultEvery)
	o.Bases = cmp.Or(o.Bases, DefaultBases)
	a := &Archiver{v: v, host: host, o: o, from: from, jobs: host.Jobs.Part(v.Name, host.Logger), covers: map[snapshotID]restore.Cover{}}
	a.up = archive.Uploader{Journal: records{a}, About: a.about, ChangesSince: a.changesSince, LastBreak: a.lastBreak, Activation: a.activation}
	a.up.OnSegment = func(segment archive.LogSegment, bytes int64) {
		host.Service.toCount.add(v.UUID(), newSegments, sentSegment{segment, bytes})
	}
	a.noBaseSince = time.Now()
	a.base.trusted = a.noBaseSince
	a.keepsRecords.Store(true) // keep records for the archive until the first round decides
	a.keep.Store(host.KeepBytes)
	a.writtenAtLastRound.Store(-archive.SegmentBytes)
	a.job = a.jobs.Add(jobs.Kind{Name: "backup", Routine: true, Every: max(o.Every, tickEvery), Describe: a.describe,
		Retry: backoff.Between(max(2*o.Every, tickEvery), roundRetry)}, a.step)
	every := min(max(o.Every, tickEvery), describeEvery)
	a.describer = a.jobs.Add(jobs.Kind{Name: "describe in the archive", Routine: true, Every: every, Retry: backoff.Between(every, describeRetry)}, a.describeStep)
	a.role.job = a.jobs.Add(jobs.Kind{Name: "follow the sender of backups", Routine: true, Every: every, Retry: backoff.Between(every, describeRetry)}, a.roleStep)
	a.addRetentionJob()
	a.proving.job = a.jobs.Add(ProofJob("prove backup"), nil)
	return a
}

func (a *Archiver) archive() *archive.Archive {
	return &archive.Archive{Store: a.o.Store, Key: a.o.Key, Volume: a.v.UUID(), Gate: a.host.Gate}
}

func (a *Archiver) about() archive.Manifest {
	o := &a.host
	return archive.Manifest{Cluster: o.Cluster, Name: a.v.Name(), Size: a.v.State().Size, Server: o.Self.String(), Written: o.Wall().UTC(),
		Break: a.v.LastBreak(), Fills: a.v.Fills().Spans()}
}

// settings returns the volume's settings from its roster (membership), or empty settings if there is no roster yet.
func (a *Archiver) settings() roster.Settings {
	return cmp.Or(a.v.Roster(), &roster.Roster{}).Settings
}

// origin returns the archived state from which the volume began, or nil. If the volume was both restored and later
// activated as a standby, it returns the state of the activation.
func (a *Archiver) origin() *archive.Origin {
	return cmp.Or(Succeeds(a.v.Volume), archive.ParseOrigin(a.settings().Get(roster.KeyContinues)))
}

// noBackup is what leftOut returns for a volume with the option backup=no.
const noBackup = "it has backup=no"

// leftOut returns why the volume must not be archived, or "".
func (a *Archiver) leftOut() string {
	switch {
	case a.v.AwaitsActivation():
		return "it is a standby"
	case a.isScratch():
		return "it is the scratch volume of a drill (a test restore)"
	case strings.HasSuffix(a.v.Name(), client.PartialSuffix):
		return "its name ends in " + client.PartialSuffix + ", so it counts as incomplete"
	case a.settings().NoBackup():
		return noBackup
	}
	return ""
}

// isScratch reports whether the volume is the scratch volume of a drill (a test restore), which is named after the uuid
// of another volume on this server.
func (a *Archiver) isScratch() bool {
	uuid, ok := strings.CutPrefix(a.v.Name(), client.DrillName(""))
	var id record.VolumeID
	return ok && id.UnmarshalText([]byte(uuid)) == nil && a.host.Has(id)
}

// close stops the archiver's jobs, abandons the base (full backup) in progress, and releases a clone's pin.
func (a *Archiver) close() {
	a.jobs.Stop()
	a.host.Service.archivers.CompareAndDelete(a.v.UUID(), a)
	a.confirm(nil)
	a.dropBase(a.jobs.Context())
	a.sharing.pin.Release()
}

// tick updates the timers that measure the archive's lag, so that they run even if nobody asks for the status. It also
// starts a round early if a whole log segment's worth of bytes was written since the last round.
func (a *Archiver) tick() {
	if a.keepsRecords.Load() {
		a.lag(time.Now())
	}
	if state := a.v.State(); state.Committed > 0 && state.WrittenBytes-a.writtenAtLastRound.Load() >= archive.SegmentBytes && a.job.State().Failures == 0 {
		a.job.Wake()
	}
}

// step runs one round of uploading and records its result for the status. It does nothing until the volume has a
// committed record.
func (a *Archiver) step(ctx context.Context) error {
	state := a.v.State()
	if !state.Created || state.Committed == 0 {
		return nil
	}
	a.writtenAtLastRound.Store(state.WrittenBytes)
	err := a.round(ctx, time.Now())
	if a.isSender() && !a.role.tookOver.Load() && (err == nil || !a.audited.time.IsZero()) {
		a.role.heard.Store(nil) // this server's own view is current
	}
	a.host.Service.offerSlots()
	a.announceChange()
	if ctx.Err() != nil {
		return nil
	}
	a.publish(err)
	if err != nil || a.hasBegun { // the others may still show what this server said under its former settings
		a.hasBegun = false
		a.spreadNews()
	}
	if err != nil {
		a.v.Warn("the archive lacks records; they wait in the journal", "archive", a.o.Store.String(), "err", err)
	}
	a.demands.noteRound(a.audited.suspect != nil, err)
	return err
}

// round uploads the volume's new records and tends its bases and snapshots, if this server is the sender. A former sender
// first finishes the base that it has begun.
func (a *Archiver) round(ctx context.Context, now time.Time) error {
	status, err := a.v.StatusSoon(ctx)
	if err != nil {
		return err
	}
	ok := maySend(&status) && a.leftOut() == ""
	used, _ := a.isUsed(ctx)                      // ask before calling Restoring, or the control record of a restore that begins in between would count as a use
	if end, _ := a.up.End(); ok && end.Seq == 0 { // an empty archive waits until a restore has finished, and then begins with a base
		ok = !a.v.Restoring(ctx)
	}
	a.keepsRecords.Store(ok)
	a.keep.Store(status.Config.Keep)
	if !ok || !a.v.State().Consistent {
		a.refreshed = time.Time{}
		a.resetLag()
		a.dropBase(ctx)
		a.dropSnapshot()
		return nil
	}
	if !a.isSender() && a.base.copy == nil && a.snapshots.copying == nil {
		a.standBy()
		return nil
	}
	if a.role.tookOver.Swap(false) {
		a.refreshed, a.audited.time, a.snapshots.checked = time.Time{}, time.Time{}, time.Time{}
		a.auditWanted.Store(true) // which also has a clone check its origin's backup
		a.base.trusted = now
		a.hasBegun = true
	}
	if !used || a.v.State().Loading { // wait for an init or a restore to finish
		return nil
	}
	a.up.Archive = a.archive()
	a.up.Masterless = status.State == health.Suspended
	a.up.Overruled = status.Config.Overruled
	a.role.forgotten.Store(nil)
	a.decidePause(now)
	a.beginDemandedAudit()
	defer a.releaseDemandSlot()
	if shares, err := a.tendSharing(ctx, now); shares {
		return cmp.Or(err, a.auditShared(ctx))
	}
	defer a.endDemandedAudit()
	if err := a.sendAll(ctx, now); err != nil {
		a.refreshed = time.Time{}
		if errors.Is(err, errArchiveAhead) {
			a.noteForgotten(&status)
		}
		return err
	}
	if end, _ := a.up.End(); !a.isPaused() || end.Seq >= (records{a}).Committed() { // a proof needs the newest records in the archive
		a.tendProof(now)
	}
	return cmp.Or(a.tendSnapshots(ctx, now), a.tendHolds(ctx, now))
}

// standBy is the round of a server that does not send.
func (a *Archiver) standBy() {
	a.pause.Store(nil)
	if heard := a.role.heard.Load(); heard != nil && heard.Paused { // so that the journal keeps no records for the archive
		a.pause.Store(&heard.Status.Failure)
	}
	a.base.failed, a.snapshots.failed = nil, nil
	a.role.job.Wake() // the round may have begun early, because the journal fills
}

// sendAll uploads the records, audits the archive, and starts or finishes a base (full backup).
func (a *Archiver) sendAll(ctx context.Context, now time.Time) error {
	if wanted := a.auditWanted.Swap(false); wanted {
		a.audited.time = time.Time{}
	}
	if a.isPaused() {
		return a.tendPaused(ctx, now)
	}
	if !a.needsStore(now) {
		return a.advanceBase(ctx, now, false)
	}
	refreshed := !a.knowsEnd(now)
	if refreshed {
		a.refreshed = time.Time{}
		if err := a.up.Refresh(ctx); err != nil {
			return err
		}
	}
	if a.awaitsDescription() {
		if a.describer.State().Failures == 0 {
			a.describer.Wake()
		}
		return nil
	}
	if err := a.sendAndAudit(ctx, now); err != nil {
		return err
	}
	if refreshed {
		a.refreshed = now
	}
	return a.advanceBase(ctx, now, refreshed)
}

// needsStore reports whether this round must contact the archive's store, because there is something to store or an audit
// is due. It also returns true if only the store can tell.
func (a *Archiver) needsStore(now time.Time) bool {
	end, seen := a.up.End()
	knows := seen && a.up.Agrees() && a.up.IsCurrent() && !a.up.SuspectsFork()
	return !knows || end.Seq != records{a}.Committed() || a.base.copy != nil || a.proving.unsaved.Load() || a.auditDue(now)
}

// knowsEnd reports whether this server may trust its own memory of where the archive ends, and so skip
// Uploader.Refresh, which costs more than uploading the records. If another server has sent meanwhile, some records are
// stored twice.
func (a *Archiver) knowsEnd(now time.Time) bool {
	return a.up.Agrees() && a.o.Store.MayKeepVersions() && now.Sub(a.refreshed) < refreshEvery && a.base.copy == nil && !a.auditDue(now)
}

// sendAndAudit uploads the records, and audits the archive if an audit is due, even if the upload has failed.
func (a *Archiver) sendAndAudit(ctx context.Context, now time.Time) error {
	return cmp.Or(a.send(ctx, now), a.audit(ctx, now))
}

// advanceBase calls makeBase if a base (full backup) is in progress, or if one is due and this volume gets the server's
// base slot.
func (a *Archiver) advanceBase(ctx context.Context, now time.Time, refreshed bool) error {
	if a.base.copy != nil {
		return a.makeBase(ctx, now)
	}
	if !a.v.Suspect() {
		a.base.trusted = now
	}
	leftToOthers := now.Sub(a.base.trusted) < 2*a.senderPatience() && a.v.Suspect() // the master is about to name another sender
	if leftToOthers || !a.baseDue(now) || !a.host.Service.baseSlots.take(a.job, a.team(), a.host.Service.baseSlotsMax()) {
		return nil
	}
	defer a.host.Service.baseSlots.release()
	if !refreshed {
		if err := a.up.Refresh(ctx); err != nil {
			return err
		}
		if err := a.sendAndAudit(ctx, now); err != nil {
			return err
		}
	}
	return a.makeBase(ctx, now)
}

// isUsed reports whether the volume may hold any data. The archive gets only the description of an empty volume, and no
// records. The reason is that a cluster which is rebuilt after a disaster creates an empty volume, whose records could
// be mistaken for those of the lost volume.
func (a *Archiver) isUsed(ctx context.Context) (bool, error) {
	if a.used.Load() {
		return true, nil
	}
	writers, err := a.v.Writers(ctx)
	hole, _ := a.host.Image.IsHole(0, a.host.Image.Size()) // the error is ignored, because the I/O path reports a failing image
	if err == nil && (len(writers) > 0 || !hole) {
		a.used.Store(true)
	}
	return a.used.Load(), err
}

// send uploads all committed records.
func (a *Archiver) send(ctx context.Context, now time.Time) error {
	release, err := a.host.Service.acquire(ctx, a.team())
	if err != nil {
		return err
	}
	defer release()
	a.proving.unsaved.Store(false)
	gap, err := a.up.Send(ctx)
	if err != nil { // also if this server has changed nothing, because it may have adopted the former sender's proof
		a.proving.unsaved.Store(true)
	}
	if gap != "" {
		a.base.notBefore = now
		a.mu.Lock()
		a.status.Gaps++
		a.status.Gap = gap
		a.usable = nil
		a.mu.Unlock()
		a.v.PostNote(&replica.Note{Text: replica.NoteArchiveGap, Args: []any{"reason", gap}, Warn: true})
	}
	a.lag(now)
	if err == nil && !a.up.Agrees() {
		return errArchiveAhead
	}
	return err
}

var errArchiveAhead = errors.New("the archive has later records than this server; if the cluster was put back in time and this lasts for more than five minutes, restart the volume's master")

// publish records a round's result for the status.
func (a *Archiver) publish(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.status.Failure = ""
	switch {
	case err != nil:
		a.status.Failure = err.Error()
		a.status.Failures++
	case a.isPaused():
		a.status.Failure = *a.pause.Load()
	case a.base.failed != nil: // report the failed base until it is retried
		a.status.Failure = "there is no new base: " + a.base.failed.Error()
	case a.snapshots.failed != nil:
		a.status.Failure = a.snapshots.failed.Error()
	}
}
