package scrub

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume's sweep. Does: starts whatever background work is due. Goes to: pass.go, mend.go, the
// event log and the master.

// background is the state of a Scrubber's background work: retries of repairs, and pending events.
type background struct {
	losses   int64 // Image.SumsLosses when the image was last probed for missing checksums
	verified int64 // the offset that an operator's scrub has reached, if this copy leads one

	retryAt, soonAt, revisitAt, rotReportedAt time.Time
	seen                                      repairConditions // the conditions at the last retry of a repair

	repaired, lost, differs pendingEvent
	rotReportedTo           record.Epoch // the epoch whose master was last told that this disk keeps damaging blocks
	inherited               bool         // the other copies were asked for the checksums of the lost blocks
	rotting                 bool         // the event about a disk that keeps damaging blocks has been emitted
}

// repairConditions holds the conditions on which a repair depends: the last applied record, and the number of reachable
// copies. Once either has changed, a retry of lost blocks may succeed.
type repairConditions struct {
	applied record.Seq
	links   int
}

// pendingEvent accumulates repaired, lost or differing blocks, so that one rate-limited event reports them together.
type pendingEvent struct {
	bytes, first int64
	at           time.Time // when the last event was emitted
}

func (n *pendingEvent) add(s repair.Set) {
	if n.bytes == 0 && len(s) > 0 {
		n.first = s[0].Lo
	}
	n.bytes += s.Bytes()
}

// due returns the log attributes of the blocks added since the last event, and resets the count. It returns nil if
// there are none, or if the last event is less than noteEvery old.
func (n *pendingEvent) due() []any {
	if n.bytes == 0 || !n.at.IsZero() && time.Since(n.at) < noteEvery {
		return nil
	}
	args := []any{"blocks", (n.bytes + repair.Block - 1) / repair.Block, "bytes", n.bytes, "first", n.first}
	*n = pendingEvent{at: time.Now()}
	return args
}

// addJobs registers the background jobs that scrub, repair and save the state. Tick starts each when it is due.
func (s *Scrubber) addJobs() {
	add := func(k jobs.Kind, step jobs.Step) *jobs.Job {
		k.Offered = true
		return s.jobs.Add(k, step)
	}
	s.scrubbing = add(jobs.Kind{Name: "scrub", Limit: jobs.AtMost(1), Describe: s.describe}, s.scrub)
	s.vetting = add(jobs.Kind{Name: "scrub before move"}, s.vet)
	s.checkingSnapshots = add(jobs.Kind{Name: "scrub snapshots"}, s.checkSnapshots)
	s.retrying = add(jobs.Kind{Name: "repair"}, s.retry)
	s.declaring = add(jobs.Kind{Name: "ask for a full backup", Retry: jobs.Steady(retrySoon)}, s.declare)
	s.saver = add(jobs.Kind{Name: "save scrub", Routine: true, Retry: jobs.Steady(time.Second / 2)}, func(context.Context) error { return s.save() })
	s.probing = add(jobs.Kind{Name: "probe checksums", Routine: true}, func(context.Context) error {
		s.probeAll()
		return nil
	})
}

// describe implements jobs.Kind.Describe. It shows an interrupted scrub as waiting, with its progress, until the scrub
// is due again.
func (s *Scrubber) describe(j *client.Job) {
	if next := s.now().Next; j.State == "" && j.Obstacle != "" && next > 0 {
		j.TotalBytes = s.img.Size()
		j.State = client.JobWaiting
		j.DoneBytes = next
	}
}

// Tick starts the work that is due. It does not block.
func (s *Scrubber) Tick() {
	s.saveAgain()
	p := s.v.Position()
	if s.img == nil || !p.Consistent || !slices.Contains(p.Roster.Copies(), s.self) {
		return
	}
	now := s.v.Wall()
	s.mu.Lock()
	defer s.mu.Unlock()
	st := &s.state
	c := &s.background
	if st.Since.IsZero() { // the copy's first Tick; keep Checked, because a scrub may already have ended
		st.Since = now.UTC()
		s.dirty = true
	}
	// If a stored time lies in the future, the clock was set back.
	if st.Since.After(now) || st.Checked.After(now.Add(time.Hour)) {
		st.Since = now.UTC()
		st.Checked = time.Time{}
		s.dirty = true
	}
	if len(st.Dispute.extents()) > 0 && len(roster.Without(p.Roster.Copies(), s.self)) == 0 { // no other copy is left to differ
		st.Dispute = Dispute{}
		s.oweBreakLocked()
		s.dirty = true
	}
	s.reportFitnessLocked(p)
	s.reportLocked(p, now)
	if s.dirty {
		s.saver.Offer(0, nil)
	}
	if n := s.img.SumsLosses(); n != c.losses && !st.Unchecked && s.probing.Offer(0, nil) {
		c.losses = n
	}
	if s.retryDueLocked(p) {
		s.retrying.Offer(0, nil)
	}
	if st.OwesBreak {
		s.declaring.Offer(0, nil)
	}
	if st.SnapshotsNext != 0 {
		s.checkingSnapshots.Offer(0, nil)
	}
	if schedule := s.scheduleLocked(p, now); schedule.Due() {
		s.scrubbing.Offer(schedule.Urgency(), nil)
	}
}

// HasChores reports whether Tick has pending work: damaged or disputed blocks to examine again, a break to declare, or
// state to save.
func (s *Scrubber) HasChores() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := &s.state
	return s.dirty || s.unsaved || st.OwesBreak || len(st.Lost)+len(st.Waiting)+len(st.Dispute.extents()) > 0
}

// saveAgain retries a failed save of the scrub state. It runs even while the image is inconsistent, because a resync
// must store which server its unverified blocks came from.
func (s *Scrubber) saveAgain() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unsaved {
		s.saver.Offer(0, nil)
	}
}

// reportLocked emits the events that are due. While the disk keeps damaging blocks, it also tells the master so
// periodically.
func (s *Scrubber) reportLocked(p Position, now time.Time) {
	c := &s.background
	note := func(text string, args []any, more ...any) {
		if args != nil {
			s.v.Note(&replica.Note{Text: text, Warn: true, Args: append(args, more...)})
		}
	}
	note(replica.NoteRepaired, c.repaired.due())
	note(replica.NoteBlocksLost, c.lost.due())
	if args := c.differs.due(); args != nil { // the key "master" is part of the released event
		note(replica.NoteDiffers, args, "master", s.state.Dispute.Rival.String(), "repaired", false)
	}
	rotting := s.state.Wear.Rotting(now)
	if rotting && !c.rotting {
		note(replica.NoteRotting, []any{"blocks", s.state.Wear.Blocks})
	}
	c.rotting = rotting
	if rotting && (time.Since(c.rotReportedAt) >= tellEvery || c.rotReportedTo != p.Epoch) {
		c.rotReportedAt = time.Now()
		c.rotReportedTo = p.Epoch
		// An error is ignored, because the call is repeated every tellEvery.
		s.jobs.Go(func(ctx context.Context) { _, _ = rottingRoute.call(ctx, s, p.Epoch.Server, query{}) })
	}
}

// Rotting returns the servers that have recently reported that their disks keep damaging blocks. Only the master gets
// these reports.
func (s *Scrubber) Rotting() []record.ServerID {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.rotting, func(_ record.ServerID, at time.Time) bool { return time.Since(at) > toldFor })
	return slices.Collect(maps.Keys(s.rotting))
}

func (s *Scrubber) retryDueLocked(p Position) bool {
	st := &s.state
	c := &s.background
	damaged := len(st.Lost)+len(st.Waiting) > 0
	if !damaged && len(st.Dispute.extents()) == 0 || s.retrying.State().Busy {
		return false
	}
	now := time.Now()
	seen := repairConditions{applied: p.Applied}
	for _, id := range roster.Without(p.Roster.Copies(), s.self) {
		if s.v.Linked(id) {
			seen.links++
		}
	}
	if now.Before(c.retryAt) && (!damaged || seen == c.seen && len(st.Waiting) == 0 || now.Before(c.soonAt)) {
		return false
	}
	c.seen = seen
	c.retryAt = now.Add(retryEvery)
	return true
}

// retry tries again to repair the damaged blocks, and to settle the disputed ones. Reading a bad sector can take
// seconds, so an early next retry must wait ten times as long as this one took.
func (s *Scrubber) retry(ctx context.Context) error {
	st := s.now()
	began := time.Now()
	s.mend(ctx, st.Lost.With(st.Waiting...), forBackground)
	s.inherit(ctx)
	s.mu.Lock()
	c := &s.background
	c.soonAt = time.Now().Add(max(retrySoon, 10*time.Since(began)))
	disputed := st.Dispute.extents()
	revisits := disputed.Bytes() <= retryBytes && !began.Before(c.revisitAt)
	if revisits {
		c.revisitAt = began.Add(retryEvery / 2)
	}
	s.mu.Unlock()
	if revisits {
		return s.newPass().revisit(ctx, disputed)
	}
	return nil
}

// checkSnapshots verifies the old contents that the snapshots keep, at the I/O priority of a scheduled scrub.
func (s *Scrubber) checkSnapshots(ctx context.Context) error {
	for next, storedAt := s.now().SnapshotsNext, time.Now(); next != 0; {
		err := s.paced(ctx, false, pieceBytes, func() (err error) {
			next, err = s.v.CheckSnapshots(next)
			return err
		})
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			s.log.Warn("the old contents of snapshots cannot be checked; the next scrub tries again", "err", err)
			next = 0
		}
		if next == 0 || time.Since(storedAt) >= saveEvery {
			s.update(func(st *State) { st.SnapshotsNext = next })
			storedAt = time.Now()
		}
	}
	return nil
}

func (s *Scrubber) scheduleLocked(p Position, now time.Time) repair.Schedule {
	st := &s.state
	since := st.Checked
	if since.IsZero() {
		since = st.Since
	}
	return repair.Schedule{Every: p.Roster.Settings.ScrubEvery(), Age: now.Sub(since), Quiet: time.Since(s.heard), Master: p.Epoch.Server == s.self,
		Begun: st.Next > 0, Doubted: st.Doubted, Owed: st.Owed, Inquiring: st.Wear.Inquiring(now), Unchecked: st.Unchecked, Tried: st.Tried}
}

var errOff = errors.New("scrubbing was turned off")

// scrub leads a scheduled scrub.
func (s *Scrubber) scrub(ctx context.Context) error {
	at := s.v.Position()
	s.mu.Lock()
	due := s.scheduleLocked(at, s.v.Wall()).Due()
	from := s.state.Next / pieceBytes * pieceBytes
	s.mu.Unlock()
	if !due { // another copy has led a scrub meanwhile
		return nil
	}
	p := s.newPass()
	p.progress = func(off int64) error {
		s.scrubbing.Measure(off, s.img.Size())
		if s.v.Position().Roster.Settings.ScrubEvery() == 0 && !s.now().Wear.Inquiring(s.v.Wall()) {
			return errOff
		}
		return nil
	}
	err := p.run(ctx, min(from, s.img.Size()))
	if err != nil && ctx.Err() == nil {
		s.log.Info("scrub interrupted; it resumes later", "err", err)
	}
	s.update(func(*State) { s.heard = time.Now() })
	if errors.Is(err, errOff) {
		return nil
	}
	return err
}
