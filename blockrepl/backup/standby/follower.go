package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the server's jobs. Does: every few seconds, runs a round (one catch-up from the archive) for each standby
// that this server leads, and measures its lag (rule Y3). Goes to: session.go, and the status.

const (
	// lateAfter is how long a standby may lag, hear nothing from its source, or keep failing before the status calls it
	// late.
	lateAfter = 5 * time.Minute
	// clockSlack allows for clock skew: if two progress reports of a source are closer in time than this, their order
	// is unknown.
	clockSlack = 20 * time.Second
)

// follower is what a master remembers about a standby from one round of catching up to the next.
type follower struct {
	lock chan struct{} // capacity 1; held by the round or the command that works on the standby

	// The holder of lock owns these fields.
	visits map[visit]outcome
	// wrongCopies lists the copies of snapshots that the next visits replace.
	wrongCopies []snapshot.Snapshot
	unchecked   int64 // bytes of records since the last check of the free space

	mu        sync.Mutex         // guards the fields below
	interrupt context.CancelFunc // ends the running round; nil if there is none
	commands  int                // how many commands wait for lock or hold it
	proofJob  *jobs.Job          // compares the standby with the archive; nil before the first comparison
	sourceProgress
}

// sourceProgress is what a follower has learned from the archive about its source's progress.
type sourceProgress struct {
	source           record.VolumeID
	archive, cluster string     // empty until a round has read the source
	began            time.Time  // when this server began to follow the source
	number           record.Seq // the record number that the source last reported
	spoke            time.Time  // when the source last reported its progress
	current          time.Time  // the time of the newest report of the source that the standby had caught up with
	unwritten        bool       // the source holds only zeroes, whatever its record number
	leftOut          bool       // the source has backup=no, so its writes do not reach the archive
	forked           bool       // the source's manifest says that the archive has another branch
	unheard          error      // why the last round could not read the heartbeats
	failure          error
	failing          time.Time // when the current run of failed rounds began
	notes            []string
	read             lastRead // the cached archive entry of the source, for the next round
	proof            proofState
}

// followerOf returns the follower of v, which it creates if necessary. If v has a new source, the follower forgets what
// it knew about the old one.
func (s *Service) followerOf(v *volume.Volume) *follower {
	there, _ := s.followers.LoadOrStore(v.UUID(), &follower{lock: make(chan struct{}, 1), visits: map[visit]outcome{}})
	f := there.(*follower)
	f.mu.Lock()
	defer f.mu.Unlock()
	if state := v.Standby(); state.IsStandby() && f.source != state.Source.Volume {
		f.sourceProgress = sourceProgress{source: state.Source.Volume, began: s.server.Wall()}
	}
	return f
}

// lockForCommand locks the standby for a command. It cancels the running round of catching up, and no new round starts until
// release is called.
func (f *follower) lockForCommand(ctx context.Context) (release func(), err error) {
	count := func(n int) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.commands += n
		if f.interrupt != nil {
			f.interrupt()
		}
	}
	count(1)
	if err := clock.Take(ctx, f.lock); err != nil {
		count(-1)
		return nil, err
	}
	return func() { count(-1); <-f.lock }, nil
}

// dueFollowers returns a job for each standby that this server leads. It also clears the follower state of all other
// volumes.
func (s *Service) dueFollowers() (list []jobs.Due) {
	for _, v := range s.server.Volumes() {
		if state := v.Standby(); state.IsStandby() && v.State().Serving && v.State().Leads {
			list = append(list, jobs.Due{Key: v.UUID().String(), Volume: v.Name(), Cause: state.Source.Volume,
				Step: func(ctx context.Context, _ *jobs.Job) error { return s.step(ctx, v) }})
		}
	}
	s.followers.Range(func(id, f any) bool {
		if v := s.server.VolumeByID(id.(record.VolumeID)); v == nil {
			s.followers.Delete(id)
			f.(*follower).reset()
		} else if f := f.(*follower); !v.State().Leads || !v.Standby().IsStandby() {
			f.reset()
		}
		return true
	})
	return list
}

// reset forgets the source and removes the job that compares, because this server no longer leads the standby.
func (f *follower) reset() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sourceProgress = sourceProgress{}
	if f.proofJob != nil {
		f.proofJob.End()
		f.proofJob = nil
	}
}

// step runs one round of catching up for the standby v, and records the result for the status. It does nothing while a
// command needs the volume.
func (s *Service) step(ctx context.Context, v *volume.Volume) error {
	f := s.followerOf(v)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	f.mu.Lock()
	wanted := f.commands > 0
	f.interrupt = cancel
	f.mu.Unlock()
	if wanted {
		return nil
	}
	if clock.Take(ctx, f.lock) != nil {
		return nil
	}
	defer func() { <-f.lock }()
	notes, err := s.round(ctx, v, f)
	if ctx.Err() != nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil && f.failure == nil {
		f.failing = s.server.Wall()
	}
	f.failure = err
	f.notes = notes
	return err
}

// round brings a standby up to date, or finishes its activation.
func (s *Service) round(ctx context.Context, v *volume.Volume, f *follower) (notes []string, err error) {
	state := v.Standby()
	if state.Phase == writers.Activating {
		return nil, s.finishActivation(ctx, v)
	}
	if policy, err := s.policyOf(state); err != nil || policy.Stopped || state.Phase != writers.Following {
		return nil, err
	}
	x, err := s.openRound(ctx, v, f)
	if err != nil {
		return nil, err
	}
	defer x.close()
	defer func() { x.remember(err) }()
	err = x.noteSource(ctx)
	if err == nil && x.source.Described && !x.state.Source.Removed {
		if err = x.followRemovals(ctx); err == nil {
			notes, err = x.visitSnapshots(ctx)
		}
	}
	if err != nil {
		return notes, err
	}
	var stuck error
	if !x.isCurrent() {
		stuck = x.catchUp(ctx)
	}
	more, err := x.mirror(ctx)
	if stuck == nil && err == nil {
		err = x.tendProof(ctx)
	}
	return append(notes, more...), cmp.Or(stuck, err)
}

// listen records how far the source has written and when, from its manifest or description, and its servers'
// heartbeats.
func (f *follower) listen(x *session) {
	if h := x.source.Manifest; h == nil {
		f.hear(x.state, x.source.Number, x.source.Written)
	} else if len(h.Timelines) > 0 {
		f.hear(x.state, h.End().Seq, timeOf(h.End().Time))
	}
	if sign := x.news.Sign; !sign.Time.IsZero() {
		f.hear(x.state, sign.Number, sign.Time)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.archive = x.a.Store.String()
	f.cluster = x.source.Cluster
	f.forked = x.source.Manifest != nil && x.source.Manifest.Forked
	f.leftOut = x.source.LeftOut()
	f.unwritten = x.source.Unwritten
	if h := x.source.Manifest; h != nil {
		f.proof.noteManifest(h)
	}
}

// hear records a report that the source had written up to the record number at the given time.
func (f *follower) hear(state *writers.Standby, number record.Seq, at time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.has(state) {
		f.current = f.spoke
	}
	switch later := at.Sub(f.spoke); {
	case later > clockSlack: // a clearly newer report wins even with a lower number, because the source may have gone back
		f.number = number
		f.spoke = at
	case later > 0:
		f.number = max(f.number, number)
		f.spoke = at
	case later > -clockSlack:
		f.number = max(f.number, number)
	}
}

// has reports whether the standby holds every record that the source has reported so far.
func (h *sourceProgress) has(state *writers.Standby) bool {
	return !state.Has.Void && state.Has.Volume == h.source && (state.Has.Seq >= h.number || state.Has.Sum == 0 && h.unwritten)
}

// measure fills in the lag, the source's silence and the last failure in st. It returns why the standby counts as late,
// or "".
func (h *sourceProgress) measure(st *client.StandbyStatus, state *writers.Standby, now time.Time) (late string) {
	st.Measured = true
	st.Archive = h.archive
	st.SourceCluster = h.cluster
	st.Spoke = h.spoke.UTC()
	st.Notes = h.notes
	silence := max(0, now.Sub(cmp.Or(h.spoke, h.began)))
	lag := time.Duration(0)
	copied := state.Has.Volume == h.source
	switch {
	case !copied:
		lag = now.Sub(h.began)
	case !h.has(state):
		lag = min(h.spoke.Sub(timeOf(state.Has.Time)), h.spoke.Sub(h.current))
	}
	st.LagSeconds = max(0, lag.Seconds())
	st.SilentSeconds = silence.Seconds()
	cause := ""
	if h.failure != nil {
		st.Failure, cause = h.failure.Error(), ": "+h.failure.Error()
	}
	switch {
	case state.Source.Removed && h.has(state):
	case h.leftOut:
		return "the standby does not get its source's writes, because the source has backup=no"
	case lacksRoom(h.failure) || lacksQuota(h.failure):
		return "the standby cannot follow its source" + cause
	case h.failure != nil && now.Sub(h.failing) > lateAfter:
		return fmt.Sprintf("the standby has not followed its source for %v%s", units.Short(now.Sub(h.failing).Truncate(time.Minute)), cause)
	case copied && lag > lateAfter:
		return fmt.Sprintf("the standby is %v behind its source%s", units.Short(lag.Truncate(time.Minute)), cause)
	case h.archive != "" && silence > lateAfter && !state.Source.Removed:
		if h.failure == nil && h.unheard != nil {
			return fmt.Sprintf("the standby cannot tell whether its source lives, because it cannot read the heartbeats: %v", h.unheard)
		}
		return fmt.Sprintf("the standby's source has not reached the archive for %v%s", units.Short(silence.Truncate(time.Minute)), cause)
	}
	return ""
}

// Status describes a standby or a superseded volume, and returns nil for any other volume. why and next are the
// explanation and the advice for the fields Reason and Next of the volume's status.
func (s *Service) Status(v *volume.Volume) (st *client.StandbyStatus, why []string, next client.Advice) {
	state := v.Standby()
	if state == nil || state.Phase == writers.Active || !v.State().HasCopy {
		return nil, nil, finding.None
	}
	if by := state.Successor; by != nil {
		st = &client.StandbyStatus{State: client.StandbySuperseded, SourceUUID: by.Volume.String(), SourceCluster: by.Cluster, Time: timeOf(by.Activated), Late: true}
		return st, []string{fmt.Sprintf("cluster %s activated a standby of this volume at %s, so the volume here takes no new writers", by.Cluster, client.FormatTime(st.Time))},
			finding.Advise("stop its clients, and follow the archive of cluster %s: %v; or, to give up what was written there: %v", by.Cluster, s.followOwnArchiveCommand(),
				finding.Asserting("you give up what was written in cluster "+by.Cluster, finding.Run("backup activate", v.Name(), "--accept-loss")))
	}
	st = &client.StandbyStatus{State: client.StandbyFollowing, SourceUUID: state.Source.Volume.String(), Removed: state.Source.Removed}
	st.Proof = new(proofOf(state))
	if state.Has.Volume != v.UUID() {
		st.Number = uint64(state.Has.Seq)
		st.Time = timeOf(state.Has.Time)
	}
	if st.Removed {
		why = []string{"the standby's source was removed"}
		next = finding.If("nobody needs it", finding.Run("volume remove", v.Name()))
	}
	policy, err := s.policyOf(state)
	if err == nil && state.Phase == writers.Following && !st.Removed {
		why, next = describeName(st, v, policy)
	}
	switch {
	case state.Phase == writers.Activating:
		st.State = client.StandbyActivating
	case err == nil && policy.Stopped:
		st.State = client.StandbyStopped
		why, next = append(why, "the standby no longer follows its source"), finding.Join("; or: ", followCommand(policy), finding.Run("backup activate", v.Name()))
	case v.State().Leads:
		f := s.followerOf(v)
		f.mu.Lock()
		defer f.mu.Unlock()
		why = append(why, f.notes...)
		if trouble := f.describeProof(st.Proof, s.server.Wall()); trouble != "" && !st.Spare {
			st.Late = true
			why = append(why, trouble)
		}
		// A spare standby is never late, because its replaced source stays silent.
		if late := f.measure(st, state, s.server.Wall()); late != "" && !st.Spare {
			st.Late = true
			why = append(why, late)
			next = finding.Advise("check the archive and the source's cluster; or, %v", finding.If("that cluster is lost", finding.Run("backup activate", "--all")))
			if lacksRoom(f.failure) {
				next = finding.Manual("free space on its disks, or add a disk; the standby then continues by itself")
			}
			if lacksQuota(f.failure) {
				next = finding.Manual("make room in the quota of its project; the standby then continues by itself")
			}
			if errors.Is(f.failure, archive.ErrUnplaced) {
				next = adviseUnplaced(v.Name())
			}
			if f.leftOut {
				// This is no step, because a program would run it in this cluster.
				next = finding.Manual("in the source's cluster: " + finding.Run("volume set", cmp.Or(state.Source.Name, v.Name()), "backup=yes").Text)
			}
		}
		if f.forked && !st.Spare {
			st.Late = true
			why = append(why, whyForked)
			next = finding.Manual("in the source's cluster, see `" + finding.Run("backup status").Text + "`")
		}
	}
	return st, why, next
}

// CheckRename refuses an operator's rename that the servers would undo, because v follows the name of its source.
func (s *Service) CheckRename(v *volume.Volume, to string) error {
	state := v.Standby()
	if !state.IsStandby() || state.Source.Removed {
		return nil
	}
	policy, known := backupmeta.FollowIn(s.server.Directory().Metadata(), state.Source.Archive)
	if !known || policy.Stopped || slices.Contains(policy.Findings.Spare, v.UUID()) {
		return nil
	}
	wanted := slices.ContainsFunc(policy.Findings.Unmet, func(w backupmeta.Wish) bool { return w.Standby == v.UUID() && w.Name == to })
	if wanted || to == v.Name() {
		return nil
	}
	return fmt.Errorf("%w: volume %s is a standby, so the servers would give it its source's name again; rename the source, or activate the standby first",
		replica.ErrRefused, v.Name())
}

// describeName adds to st whether the standby is spare or lacks its source's name, as the policy's findings say. It
// returns the explanation and the advice for the operator.
func describeName(st *client.StandbyStatus, v *volume.Volume, policy *backupmeta.Follow) (why []string, next client.Advice) {
	if slices.Contains(policy.Findings.Spare, v.UUID()) {
		st.Spare = true
		return []string{"the standby is not needed, because " + whySpare}, finding.If("nobody needs it", finding.Run("volume remove", v.Name()))
	}
	i := slices.IndexFunc(policy.Findings.Unmet, func(w backupmeta.Wish) bool { return w.Standby == v.UUID() })
	if i < 0 || policy.Stopped {
		return nil, finding.None
	}
	w := policy.Findings.Unmet[i]
	st.WantedName = w.Name
	st.Late = true
	return []string{whyMisnamed(w)}, finding.None
}

const whySpare = "the standby's source was replaced, or has another standby, so this standby is not needed"

func whyMisnamed(w backupmeta.Wish) string {
	return fmt.Sprintf("the standby's source is called %s, but the standby cannot take that name: %s", w.Name, w.Why)
}
