package uploader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the end of each round. Does: proves that the archive equals the volume, after each base (full backup) and
// at least daily, and reports a difference (rules E3 and E4). Goes to: base.go, whose next base mends the difference.

const (
	// ProofEvery is the longest interval between two comparisons. It leaves some hours of the day for the comparison
	// itself, and for other servers to step in.
	ProofEvery = 20 * time.Hour
	// ProofOverdue is the age of the last proof at which the status asks for attention.
	ProofOverdue = 26 * time.Hour
	// A server waits for 1/proofWaitShare of the interval for each server that is ranked before it.
	proofWaitShare = 20
	// downloadTurn is how long one volume may download a base that lacks checksums before other volumes get a turn.
	downloadTurn = 5 * time.Minute
	// recheckRanges bounds the differing ranges on which the other copies vote before the archive is blamed.
	recheckRanges = 16
	// judgingsMax bounds the attempts to compare a base from before a break, because the newest base's proof waits for them.
	judgingsMax = 6
)

// ProofJob returns the kind of the job that compares. The pause after a failure also slows a repair that does not help.
func ProofJob(name string) jobs.Kind {
	return jobs.Kind{Name: name, Offered: true, Gap: tickEvery, Limit: jobs.AtMost(2), Retry: backoff.Between(2*time.Second, time.Hour)}
}

// ErrDiffers ends a step of such a job that has found a difference.
var ErrDiffers = errors.New("a difference was found, and is being mended")

var (
	errOwnCopyDiffers = errors.New("this server's copy differs from the other copies, so it cannot judge the backup; see `blockrepl status`")
	errOldFormat      = errors.New("bases (full backups) are stored in the format of release 0.4.0, because of an old member or old_standbys")
)

// proofWork is the state of proving a volume's archive.
type proofWork struct {
	job     *jobs.Job
	unsaved atomic.Bool                     // this server has changed the proof, and has yet to store the manifest
	mending atomic.Pointer[archive.Mending] // what the last comparison of the volume has found wrong, or nil

	oldSender atomic.Bool // the server that sends runs release 0.5.0, and so compares nothing

	// Only the rounds use these three fields.
	neglected time.Time // since when the newest base has awaited a comparison on which the sender is not working, or zero
	seen      time.Time // the Time of the newest proof
	seenAt    time.Time // when this server first saw that proof

	judgings int                // the attempts of judgeEarlierBase since its last result; only job uses it
	sought   archive.BaseName   // see looksForLaterBase; only job uses it
	strays   archive.StrayWatch // only job uses it

	snapshotProofs

	// Archiver.mu guards the fields below.
	began    time.Time // when this server first saw a base
	compared time.Time // when this server last finished a comparison of the volume
	imageGen uint64    // State.ImageGen before that comparison
	failure  string
}

// proofFacts is what decides whether a server compares the volume with its archive.
type proofFacts struct {
	rank     int
	madeBase bool          // this server has made the newest base
	unproven bool          // the newest base has no proof, or the image may have changed without a record since
	age      time.Duration // of the newest proof
	every    time.Duration
	stepsIn  bool // the servers that are ranked before this one have not compared the newest base in time
}

func (f proofFacts) isDue() bool {
	return f.unproven && (f.rank == 0 || f.madeBase || f.stepsIn) || f.age >= f.every+time.Duration(f.rank)*f.every/proofWaitShare
}

// tendProof starts a comparison if one is due.
func (a *Archiver) tendProof(ctx context.Context, now time.Time) {
	w := &a.proving
	proof := a.up.Proof()
	if w.seenAt.IsZero() || !proof.Time.Equal(w.seen) {
		w.seen = proof.Time
		w.seenAt = now
	}
	base, ok := a.usableBase()
	if a.rank == 0 {
		w.oldSender.Store(false)
	}
	awaited := ok && !proof.Differs() && a.awaitsProof(base)
	w.neglected = cmp.Or(w.neglected, now)
	if awaited {
		a.askedSender = time.Time{} // the next round asks whether the sender is comparing
		w.job.WakeIn(baseRetry)     // bounds the pause after a failure, because `backup wait` waits for this comparison
	} else {
		w.neglected = time.Time{}
	}
	snapshotsAreLate := a.watchSnapshotProofs(now)
	a.mu.Lock()
	if ok && w.began.IsZero() {
		w.began = now
	}
	a.mu.Unlock()
	if !ok || a.isMendingDue() || a.v.Suspect() || a.hasOldReader() && !proof.Unmended() { // only a comparison ends a difference
		return
	}
	f := proofFacts{rank: a.rank, madeBase: a.base.made == base, age: now.Sub(w.seenAt), every: min(ProofEvery, 2*a.o.Bases)}
	f.stepsIn = awaited && now.Sub(w.neglected) >= time.Duration(a.rank)*(senderWait+2*a.o.Every)
	urgency := 0
	if awaited && f.madeBase { // go before the routine comparisons, which a start queues for all volumes
		urgency = 1
	}
	imageGen := a.v.State().ImageGen
	a.mu.Lock()
	f.unproven = !proof.IsOf(base) || proof.Differs() || w.compared.IsZero() || w.imageGen != imageGen
	compares := a.rank == 0 || !w.compared.IsZero() && now.Sub(w.compared) < f.every
	a.mu.Unlock()
	isSnapshotsTurn := !f.isDue() || w.volumeWasLast.Load() && !proof.Differs()
	if (compares || snapshotsAreLate) && isSnapshotsTurn && a.tendSnapshotProofs(ctx, proof, urgency) {
		return
	}
	w.volumeWasLast.Store(false)
	if f.isDue() {
		a.offerProof(urgency, a.proveVolume)
	}
}

// awaitsProof reports whether base has yet to be proven, and no earlier release stands in the way.
func (a *Archiver) awaitsProof(base archive.BaseName) bool {
	return !a.up.HasProven(base) && !a.hasOldReader() && !a.proving.oldSender.Load()
}

// reportUnproven sets st.Unproven and st.UnprovenSnapshot. st may be nil.
func (a *Archiver) reportUnproven(st *client.ArchiveStatus) {
	a.mu.Lock()
	usable := a.usable
	a.mu.Unlock()
	if st == nil || st.Bases == 0 || usable == nil {
		return
	}
	st.Unproven = a.awaitsProof(*usable)
	st.UnprovenSnapshot = a.awaitedSnapshot()
	if (st.Unproven || st.UnprovenSnapshot != "") && st.Proof != nil && a.v.Suspect() {
		st.Proof.Failure = errOwnCopyDiffers.Error()
	}
}

func (a *Archiver) offerProof(urgency int, prove jobs.Step) {
	a.proving.job.Offer(urgency, func(ctx context.Context) error {
		err := prove(ctx)
		a.mu.Lock()
		defer a.mu.Unlock()
		a.proving.failure = ""
		if err != nil && !errors.Is(err, ErrDiffers) {
			a.proving.failure = err.Error()
		}
		return err
	})
}

// isMendingDue reports whether this server has found the newest base wrong. Only the rounds may call it.
func (a *Archiver) isMendingDue() bool {
	m := a.proving.mending.Load()
	base, _ := a.usableBase()
	return m != nil && m.Base == base && a.up.Proof().Differs()
}

// proveVolume compares the volume with the newest base and the records after it.
func (a *Archiver) proveVolume(ctx context.Context) error {
	a.mu.Lock()
	usable := a.usable
	a.mu.Unlock()
	if usable == nil || !a.keepsRecords.Load() {
		return nil
	}
	base := *usable
	if err := a.proveHistory(ctx, base); err != nil {
		return err
	}
	last := a.up.Proof()
	if !last.IsOf(base) {
		b, err := a.archive().Base(ctx, base)
		if err != nil {
			return err
		}
		if complete, err := a.archive().CompleteSums(ctx, b, downloadTurn, a.proving.job.Measure); !complete {
			return err
		}
	}
	m, at, err := a.beginMeasuring(ctx, base)
	if err != nil {
		return err
	}
	defer m.Close()
	measuredAt := a.host.Wall().UTC()
	measured, err := m.Finish(ctx)
	if err != nil {
		return err
	}
	if last.IsOf(base) && last.Matches(at, measured.Digests.Total()) { // neither side has changed, so the store is not asked
		last.Time = slices.MaxFunc([]time.Time{measuredAt, last.Time.Add(1)}, time.Time.Compare) // even if the clock went back
		a.up.AdoptProof(last)
		a.tellProof(ctx)
	} else if err := a.compareVolume(ctx, base, at, measured, measuredAt); err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.proving.volumeWasLast.Store(true)
	a.proving.compared = time.Now()
	a.proving.imageGen = m.imageGen
	return nil
}

// beginMeasuring fixes a state of the image that base can restore, and returns its position.
func (a *Archiver) beginMeasuring(ctx context.Context, base archive.BaseName) (m *Measuring, at record.Pos, err error) {
	ctx, cancel := context.WithTimeout(ctx, roundRetry)
	defer cancel()
	if err := a.host.Applier.Reach(ctx, max(base.At.Seq, a.v.State().Committed)); err != nil {
		return nil, at, err
	}
	if m, err = (Meter{a.v, &a.host}).Begin(); err != nil {
		return nil, at, err
	}
	if at, err = a.v.Journal().Position(m.Seq); err != nil {
		m.Close()
	}
	return m, at, err
}

// compareVolume compares a measurement with the archive, and publishes the result.
func (a *Archiver) compareVolume(ctx context.Context, base archive.BaseName, at record.Pos, measured *restore.Measurement, now time.Time) error {
	if err := a.awaitUploaded(ctx, at.Seq); err != nil {
		return err
	}
	a.up.StoreSums(ctx, a.archive(), base)
	plan, err := restore.PlanFrom(ctx, a.archive(), base, at)
	if err != nil {
		return err
	}
	defer plan.PinIfSlow(ctx, a.proofPinner())()
	measured.Thorough = a.o.Bases > DefaultBases // otherwise a base replaces the partly written blocks within a day
	c, err := plan.Compare(ctx, measured, true)
	if err == nil {
		err = a.recheck(ctx, c.Differing)
	}
	if err != nil {
		return err
	}
	if len(c.Differing) > 0 && a.looksForLaterBase(base) {
		return errLaterBase
	}
	if err := a.judgeEarlierBase(ctx, base, at, measured, now); err != nil {
		return err
	}
	var mending *archive.Mending
	a.changeProof(ctx, func(p *archive.Proof) {
		p.NoteVolume(base, at, c, now)
		if p.Differs() {
			mending = &archive.Mending{Base: base, Ranges: c.Differing, Anew: a.proving.mending.Load() != nil}
		}
		a.proving.mending.Store(mending)
	})
	if mending != nil {
		return ErrDiffers
	}
	return nil
}

// errLaterBase ends a comparison without a result, so that the comparison stays due.
var errLaterBase = errors.New("another server has stored a later base, so the comparison is repeated")

// looksForLaterBase asks for an audit, and returns true, if another server has compared a later base than base. A
// difference in base may then be one that is mended already. It does so once for each later base, because the audit may
// show that the store has lost that base, or that the volume has abandoned it.
func (a *Archiver) looksForLaterBase(base archive.BaseName) bool {
	compared, ok := a.up.Proof().BaseName()
	if !ok || !compared.IsAfter(base) || a.proving.sought == compared {
		return false
	}
	a.proving.sought = compared
	a.auditWanted.Store(true)
	a.job.Wake()
	return true
}

// judgeEarlierBase notes a difference if the moments before a break are wrong. The base after a break inherits nothing, and so
// would mend a difference in silence. An error asks for another attempt. If the earlier base cannot be compared at all,
// restores of those moments keep their warning.
func (a *Archiver) judgeEarlierBase(ctx context.Context, base archive.BaseName, at record.Pos, measured *restore.Measurement, now time.Time) error {
	earlier, ok := a.up.Proof().BaseName()
	broken := a.v.LastBreak()
	if earlier.From.Seq >= broken || base.From.Seq < broken {
		return nil
	}
	giveUp := func(p *archive.Proof) { p.Unjudged = broken }
	if !ok {
		a.changeProof(ctx, giveUp)
		return nil
	}
	plan, err := restore.PlanFrom(ctx, a.archive(), earlier, at)
	var c *archive.Comparison
	if err == nil {
		defer plan.PinIfSlow(ctx, a.proofPinner())()
		measured.Thorough = true // the result ends the warnings of restores
		c, err = plan.Compare(ctx, measured, false)
	}
	a.proving.judgings++
	if err != nil && !archive.IsDamage(err) && a.proving.judgings < judgingsMax {
		return fmt.Errorf("compare the backups from before a repair: %w", err)
	}
	a.proving.judgings = 0
	if err != nil {
		a.changeProof(ctx, giveUp)
		a.host.Logger.Warn("the backups from before a repair could not be compared, and may hold wrong blocks", "seq", uint64(base.At.Seq), "err", err)
	} else if len(c.Differing) > 0 {
		// The earlier proofs count for nothing, because the copy that made them may have had the wrong blocks too.
		d := archive.NewDifference(new(client.Proof), base.At.Seq-1, c, now)
		a.changeProof(ctx, func(p *archive.Proof) { p.Differences = archive.WithDifference(p.Differences, d) })
	}
	return nil
}

func (a *Archiver) proofPinner() archive.Pinner {
	return a.host.Service.Pinner(archive.Verifying, a.v.Name())
}

func (a *Archiver) awaitUploaded(ctx context.Context, seq record.Seq) error {
	ctx, cancel := context.WithTimeout(ctx, awaitMax)
	defer cancel()
	for first := true; ; first = false {
		if end, _ := a.up.End(); end.Seq >= seq {
			return nil
		}
		if why := a.pause.Load(); why != nil { // waiting would keep the comparisons of other projects from running
			return errors.New(*why)
		}
		if first {
			a.job.Wake()
		}
		if !clock.Sleep(ctx, tickEvery) {
			return fmt.Errorf("wait until the archive has record %d: %w", seq, ctx.Err())
		}
	}
}

// recheck returns an error unless the other copies agree with this one in the first of the differing ranges. Otherwise a
// damaged copy would replace a good backup.
func (a *Archiver) recheck(ctx context.Context, ranges []int64) error {
	var extents []record.Extent
	for _, i := range ranges[:min(len(ranges), recheckRanges)] {
		extents = append(extents, archive.RangeExtent(i, record.MaxSize))
	}
	if extents == nil {
		return nil
	}
	right, err := a.host.Recheck(ctx, extents)
	if err == nil && !right {
		return errOwnCopyDiffers
	}
	return err
}

// changeProof changes the proof, tells the other servers and the operator, and has the next round store it.
func (a *Archiver) changeProof(ctx context.Context, change func(*archive.Proof)) {
	var notes []*replica.Note
	a.up.ChangeProof(a.host.Wall(), func(p *archive.Proof) {
		before := p.Differences
		change(p)
		notes = ProofNotes("the backup", before, p.Differences)
	})
	a.proving.unsaved.Store(true)
	a.tellProof(ctx)
	for _, n := range notes {
		a.v.PostNote(n)
	}
	a.job.Wake()
}

// ProofNotes returns the events for the differences that were found or mended between two lists. subject is "the
// backup" or "the standby".
func ProofNotes(subject string, before, after []client.Difference) (notes []*replica.Note) {
	for _, d := range after {
		wasOpen := slices.ContainsFunc(before, func(old client.Difference) bool {
			return old.IsOpen() && old.Snapshot == d.Snapshot && old.Found.Equal(d.Found)
		})
		args := []any{"reason", subject + " " + d.String()}
		switch {
		case d.IsOpen() && !wasOpen:
			notes = append(notes, &replica.Note{Text: replica.NoteBackupDiffers, Args: args, Warn: true})
		case !d.IsOpen() && wasOpen:
			notes = append(notes, &replica.Note{Text: replica.NoteBackupMended, Args: args})
		}
	}
	return notes
}

// tellProof passes the proof to the other copies, because the master answers `backup wait`. A server that misses it gets
// the proof with the sender's Progress.
func (a *Archiver) tellProof(ctx context.Context) {
	var all sync.WaitGroup
	for _, id := range roster.Without(cmp.Or(a.v.Roster(), &roster.Roster{}).Copies(), a.host.Self) {
		all.Go(func() {
			a.host.Service.cluster.TellProof(ctx, id, ProofNews{a.v.UUID(), a.o.Store.String(), a.up.Proof()})
		})
	}
	all.Wait()
}

// ProofNews carries a proof from one server to another.
type ProofNews struct {
	Volume  record.VolumeID `json:"volume"`
	Archive string          `json:"archive"`
	Proof   *archive.Proof  `json:"proof"`
}

// HearProof adopts another server's proof. Other servers call it through Cluster.TellProof.
func (s *Service) HearProof(news ProofNews) {
	found, _ := s.archivers.Load(news.Volume)
	if a, ok := found.(*Archiver); ok && a.o.Store.String() == news.Archive {
		a.up.AdoptProof(news.Proof)
	}
}

// proofStatus returns the proof for the status, or nil if the archive has nothing to compare yet.
func (a *Archiver) proofStatus() *client.Proof {
	p := a.up.Proof().Proof
	if p.Unmended() {
		p.Differences = withLosses(p.Differences, a.namedSnapshots())
	}
	oldFormat := a.hasOldReader() && !p.Unmended()
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.proving.began.IsZero() && len(p.Differences) == 0 {
		return nil
	}
	p.Failure = a.proving.failure
	if s := a.proving.setback.Load(); s != nil {
		p.Failure = cmp.Or(p.Failure, s.err.Error())
	}
	p.Overdue = !oldFormat && !a.proving.began.IsZero() && min(time.Since(a.proving.began), a.host.Wall().Sub(p.Time)) > ProofOverdue
	if oldFormat {
		p.Failure = errOldFormat.Error()
	}
	return &p
}
