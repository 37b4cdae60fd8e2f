package uploader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the end of each round. Does: proves that the archive equals the volume, after each base (full backup) and
// at least daily, and reports a difference (rules E3 and E4). Goes to: base.go, whose next base mends the difference.

const (
	// ProofEvery is the longest interval between two comparisons. It leaves some hours of the day for the comparison
	// itself, and for a change of the sender.
	ProofEvery = 20 * time.Hour
	// ProofOverdue is the age of the last proof at which the status asks for attention.
	ProofOverdue = 26 * time.Hour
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
	errOwnCopyDiffers = finding.Errorf("this server's copy differs from the other copies, so it cannot judge the backup; see `%v`", finding.Run("status"))
)

// proofWork is the state of proving a volume's archive.
type proofWork struct {
	job     *jobs.Job
	unsaved atomic.Bool                     // the stored manifest may lack a change of the proof
	mending atomic.Pointer[archive.Mending] // what the last comparison of the volume has found wrong, or nil

	// Only the rounds use these two fields.
	seen   time.Time // the Time of the newest proof
	seenAt time.Time // when this server first saw that proof

	judgings int              // the attempts of judgeEarlierBase since its last result; only job uses it
	sought   archive.BaseName // see looksForLaterBase; only job uses it

	snapshotProofs

	// Archiver.mu guards the fields below.
	began    time.Time // when this server first saw a base
	compared time.Time // when this server last finished a comparison of the volume
	imageGen uint64    // State.ImageGen before that comparison
	failure  string
}

// tendProof starts a comparison if one is due.
func (a *Archiver) tendProof(now time.Time) {
	w := &a.proving
	proof := a.up.Proof()
	if w.seenAt.IsZero() || !proof.Time.Equal(w.seen) {
		w.seen = proof.Time
		w.seenAt = now
	}
	base, ok := a.usableBase()
	awaited := ok && !proof.Differs() && !a.up.HasProven(base)
	if awaited {
		w.job.WakeIn(baseRetry) // bounds the pause after a failure, because `backup wait` waits for this comparison
	}
	a.mu.Lock()
	if ok && w.began.IsZero() {
		w.began = now
	}
	a.mu.Unlock()
	if !ok || a.isMendingDue() || a.v.Suspect() {
		return
	}
	urgency := 0
	if awaited && a.base.made == base { // go before the routine comparisons, which a start queues for all volumes
		urgency = 1
	}
	imageGen := a.v.State().ImageGen
	a.mu.Lock()
	unproven := !proof.IsOf(base) || proof.Differs() || w.compared.IsZero() || w.imageGen != imageGen
	a.mu.Unlock()
	isDue := unproven || now.Sub(w.seenAt) >= min(ProofEvery, 2*a.o.Bases)
	isSnapshotsTurn := !isDue || w.volumeWasLast.Load() && !proof.Differs()
	if isSnapshotsTurn && a.tendSnapshotProofs(proof, urgency) {
		return
	}
	w.volumeWasLast.Store(false)
	if isDue {
		a.offerProof(urgency, a.proveVolume)
	}
}

// reportUnproven sets st.Unproven and st.UnprovenSnapshot. It hides the proof while a rebuilt manifest lacks it, because
// `backup wait` would otherwise succeed while a restore refuses. st may be nil.
func (a *Archiver) reportUnproven(st *client.ArchiveStatus) {
	a.mu.Lock()
	usable := a.usable
	a.mu.Unlock()
	if st == nil || st.Bases == 0 || usable == nil {
		return
	}
	st.UnprovenSnapshot = a.awaitedSnapshot() // before OwesProof, which then sees a snapshot's proof that has just ended
	st.Unproven = !a.up.HasProven(*usable) || a.up.OwesProof()
	if st.Proof != nil && a.up.OwesProof() {
		st.Proof.Time, st.Proof.Number = time.Time{}, 0
	}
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
	if err := a.proveBranch(ctx, base); err != nil {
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
	a.changeProof(func(p *archive.Proof) {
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
// restores of those moments keep needing --accept-loss.
func (a *Archiver) judgeEarlierBase(ctx context.Context, base archive.BaseName, at record.Pos, measured *restore.Measurement, now time.Time) error {
	earlier, ok := a.up.Proof().BaseName()
	broken := a.v.LastBreak()
	if earlier.From.Seq >= broken || base.From.Seq < broken {
		return nil
	}
	giveUp := func(p *archive.Proof) { p.Unjudged = broken }
	if !ok {
		a.changeProof(giveUp)
		return nil
	}
	plan, err := restore.PlanFrom(ctx, a.archive(), earlier, at)
	var c *archive.Comparison
	if err == nil {
		defer plan.PinIfSlow(ctx, a.proofPinner())()
		measured.Thorough = true // the result ends the refusals of restores
		c, err = plan.Compare(ctx, measured, false)
	}
	a.proving.judgings++
	if err != nil && !archive.IsDamage(err) && a.proving.judgings < judgingsMax {
		return fmt.Errorf("compare the backups from before a repair: %w", err)
	}
	a.proving.judgings = 0
	if err != nil {
		a.changeProof(giveUp)
		a.host.Logger.Warn("the backups from before a repair could not be compared, and may hold wrong blocks", "seq", uint64(base.At.Seq), "err", err)
	} else if len(c.Differing) > 0 {
		// The earlier proofs count for nothing, because the copy that made them may have had the wrong blocks too.
		d := archive.NewDifference(new(client.Proof), base.At.Seq-1, c, now)
		a.changeProof(func(p *archive.Proof) { p.Differences = archive.WithDifference(p.Differences, d) })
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

// changeProof changes the proof, tells the operator, and has the next round store it.
func (a *Archiver) changeProof(change func(*archive.Proof)) {
	var notes []*replica.Note
	a.up.ChangeProof(a.host.Wall(), func(p *archive.Proof) {
		before := p.Differences
		change(p)
		notes = ProofNotes("the backup", before, p.Differences)
	})
	a.proving.unsaved.Store(true)
	a.spreadNews()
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
		args := []any{"reason", subject + " " + wording.DifferenceText(d)}
		switch {
		case d.IsOpen() && !wasOpen:
			notes = append(notes, &replica.Note{Text: replica.NoteBackupDiffers, Args: args, Warn: true})
		case !d.IsOpen() && wasOpen:
			notes = append(notes, &replica.Note{Text: replica.NoteBackupMended, Args: args})
		}
	}
	return notes
}

// proofStatus returns the proof for the status, or nil if the archive has nothing to compare yet.
func (a *Archiver) proofStatus() *client.Proof {
	p := a.up.Proof().Proof
	if p.Unmended() {
		p.Differences = withLosses(p.Differences, a.namedSnapshots())
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.proving.began.IsZero() && len(p.Differences) == 0 {
		return nil
	}
	p.Failure = a.proving.failure
	if s := a.proving.setback.Load(); s != nil {
		p.Failure = cmp.Or(p.Failure, s.err.Error())
	}
	p.Overdue = !a.proving.began.IsZero() && min(time.Since(a.proving.began), a.host.Wall().Sub(p.Time)) > ProofOverdue
	return &p
}
