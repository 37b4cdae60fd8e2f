package restorejob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// Comes from: tend.go, on the server that the job's spec names. Does: restores the job's pending volumes in parallel,
// repeats the attempts that fail (J6), stores each outcome (J4), and measures the progress. Goes to: prepare.go and
// fill.go for each attempt.

const (
	// triesMin is the number of attempts after which a volume's restore fails if no server has come or gone for
	// calmAfter. triesMax bounds the attempts in any case. Attempts while the cluster has no majority do not count.
	triesMin, triesMax = 3, 100
	// calmAfter is how long after a server came or went the cluster counts as calm, so that a failure may be final. By
	// then the volumes have new masters, and a member has abandoned any restore that a lost server had requested, which
	// takes 80 s.
	calmAfter = 2 * time.Minute
	// retryPauseMin and retryPauseMax bound the pause between two attempts.
	retryPauseMin, retryPauseMax = 2 * time.Second, 10 * time.Second
	// measureEvery is the interval at which the job's progress is measured.
	measureEvery = time.Second
)

// run is one server's work on a job, until the job ends or the server stops.
type run struct {
	*Service
	spec     *spec
	listed   *jobs.Job
	status   *client.ClusterStatus // the cluster's status when this run began
	creating chan struct{}         // a lock around creating a volume, because volumes that are placed at once would all choose the same servers

	mu        sync.Mutex          // guards the fields below
	fillers   map[*attempt]string // the server that is filling each volume
	finished  int64               // the planned bytes of the volumes that have an outcome
	obstacle  error               // the error of the last attempt that failed
	links     directory.View      // the links to the other servers, as last seen
	disturbed time.Time           // when links last changed, or the job was resumed
}

// run works on a restore job, as the step function that package jobs calls. After an error that package calls run
// again, which continues with the volumes that are still pending.
func (s *Service) run(parent context.Context, listed *jobs.Job, due *spec) error {
	ctx, end := s.begin(due.actingFor(parent, s.server.ID()), due.Job, false)
	defer end()
	err := s.runUntilStopped(ctx, listed, due)
	if ctx.Err() != nil {
		return nil // the job was canceled or taken over, or the server stops
	}
	if few, ok := errors.AsType[*directory.NoMajorityError](err); ok {
		return errors.New("it waits for a majority: " + few.Reason()) // omits the error's advice, which suits only an interactive command
	}
	return err
}

func (s *Service) runUntilStopped(ctx context.Context, listed *jobs.Job, due *spec) error {
	d := s.server.Directory()
	s.mu.Lock()
	fresh := s.fresh[due.Job]
	delete(s.fresh, due.Job)
	s.mu.Unlock()
	// After a restart this server may not know yet that the job was canceled, or taken over.
	if err := s.refresh(ctx, append(due.volumeKeys(), backupmeta.RestoreKey(due.Slot, 0))); err != nil {
		return err
	}
	o := specAt(d.Metadata(), due.Slot)
	if o == nil || o.Job != due.Job || o.Ended || o.Server != s.server.ID() {
		return nil
	}
	volumes, err := s.volumesOf(ctx, o)
	if err != nil {
		return err
	}
	status, err := s.reach("", "").ClusterStatus(ctx, "")
	if err != nil {
		return err
	}
	r := &run{Service: s, spec: o, listed: listed, status: &status, creating: make(chan struct{}, 1), fillers: map[*attempt]string{}, links: d.View()}
	if !fresh {
		r.disturbed = time.Now()
	}
	if err := r.restoreAll(ctx, volumes); err != nil {
		return err
	}
	// Without ctx, because storing the ended spec cancels ctx.
	err = d.Commit(context.WithoutCancel(ctx), false, o.end(false, s.server.Wall()).entry())
	if now := specAt(d.Metadata(), o.Slot); now != nil && now.Job == o.Job && now.Ended {
		s.announceEnd(o, volumes)
	}
	return err
}

// restoreAll gives each pending volume an outcome. The smallest go first, so that many are usable early.
func (r *run) restoreAll(ctx context.Context, volumes []volumeRow) error {
	var pending []int
	var total int64
	for i := range volumes {
		v := &volumes[i]
		if v.isPending() {
			pending = append(pending, i)
			total += v.ReadBytes
		} else if v.Outcome == client.RestoreRestored {
			r.finished += v.ReadBytes
			total += v.ReadBytes
		}
	}
	slices.SortStableFunc(pending, func(a, b int) int { return cmp.Compare(volumes[a].ReadBytes, volumes[b].ReadBytes) })

	measuring, stop := context.WithCancel(ctx)
	var meter sync.WaitGroup
	meter.Go(func() { r.runMeter(measuring, total) })
	defer meter.Wait()
	defer stop()

	pins := r.pinAll(ctx, volumes, pending)
	unstored := make([]error, len(volumes))
	readers := max(1, len(runningHolders(r.status))-len(r.spec.Blind))
	jobs.Each(pending, min(fillsMax, fillsPerServer*readers), func(_, i int) {
		planned := volumes[i].ReadBytes
		r.restore(ctx, &volumes[i])
		r.unpin(pins[i], &volumes[i])
		if !volumes[i].isPending() {
			unstored[i] = r.storeOutcome(ctx, i, &volumes[i])
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.finished += planned
	})
	return cmp.Or(ctx.Err(), cmp.Or(unstored...))
}

// storeOutcome has a majority store a volume's outcome. It does so also if the job has just been canceled, because the
// report of the cancellation should count the volume.
func (r *run) storeOutcome(ctx context.Context, index int, v *volumeRow) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestWait)
	defer cancel()
	err := r.server.Directory().Commit(ctx, false, r.spec.volumeEntry(index, *v))
	if errors.Is(err, dirsync.ErrOvertaken) { // the server that has taken the job over has stored a newer row
		return nil
	}
	return err
}

// restore tries to restore one volume until the volume has an outcome, or ctx ends.
func (r *run) restore(ctx context.Context, v *volumeRow) {
	var history attempts
	status := r.status
	pause := time.Duration(0)
	for ctx.Err() == nil {
		at := &attempt{volumeRow: *v, cluster: cluster{reach: r.reach, request: &r.spec.Request, status: status}, history: &history}
		err := r.try(ctx, at)
		if err == nil {
			*v = at.volumeRow
			return
		}
		if ctx.Err() != nil {
			return
		}
		hasMajority := r.server.Directory().CheckMajority() == nil
		if hasMajority {
			history.failures++
		}
		if sinceDisturbed := r.noteFailure(v.Volume, err); hasMajority && isFinal(err, history.failures, sinceDisturbed) {
			v.fail(err)
			v.Code = cmp.Or(history.code(), v.Code)
			return
		}
		pause = backoff.Between(retryPauseMin, retryPauseMax).Next(pause)
		clock.Sleep(ctx, pause)
		status = nil
	}
}

// isFinal reports whether a volume fails for good with err, after that many failures in a row.
func isFinal(err error, failures int, sinceDisturbed time.Duration) bool {
	hopeless := codeOf(err) == client.CodeBadRequest || codeOf(err) == client.CodeDamaged
	return failures >= triesMax || sinceDisturbed >= calmAfter && (hopeless || failures >= triesMin)
}

// noteFailure shows the error of an attempt as the job's obstacle in the list of jobs. It returns the time since a
// server last came or went.
func (r *run) noteFailure(volume string, err error) (sinceDisturbed time.Duration) {
	links := r.server.Directory().View()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.obstacle = fmt.Errorf("%s: %w", volume, err)
	sameLink := func(a, b directory.Seen) bool { return a.ID == b.ID && a.Session == b.Session }
	if !slices.EqualFunc(links, r.links, sameLink) {
		r.links = links
		r.disturbed = time.Now()
	}
	return time.Since(r.disturbed)
}

// runMeter keeps the job's line in the list of jobs current, until ctx ends.
func (r *run) runMeter(ctx context.Context, total int64) {
	r.mu.Lock()
	r.listed.Measure(r.finished, total)
	r.mu.Unlock()
	for clock.Sleep(ctx, measureEvery) {
		others := r.server.Jobs(ctx, false, false)
		r.mu.Lock()
		done := r.finished
		obstacle := r.obstacle
		for at, server := range r.fillers {
			for _, j := range others.Jobs {
				if j.Server != server || j.Volume != at.into || j.Kind != "restore" {
					continue
				}
				done += j.DoneBytes
				if j.Obstacle != "" {
					obstacle = fmt.Errorf("%s: %s", at.Volume, j.Obstacle)
				}
			}
		}
		r.mu.Unlock()
		r.listed.Measure(done, total)
		r.listed.Wait(obstacle)
	}
}

// announceEnd writes the result of a job to the event log, since nobody may be watching it.
func (s *Service) announceEnd(o *spec, volumes []volumeRow) {
	restored := 0
	var failed []string
	reason := ""
	for _, v := range volumes {
		switch v.Outcome {
		case client.RestoreRestored:
			restored++
		case client.RestoreFailed:
			failed = append(failed, v.Volume)
			reason = cmp.Or(reason, v.Volume+": "+v.Reason)
		}
	}
	e := client.StateChange{Kind: client.EventRestoreJobOver, Text: fmt.Sprintf("the restore job %s has ended: %d restored", o.Job, restored),
		Args: map[string]string{"job": o.Job, "restored": fmt.Sprint(restored), "failed": fmt.Sprint(len(failed))}}
	if len(failed) > 0 {
		e.Warn = true
		e.Args["reason"] = clip(reason)
		e.Text += ", and NOT restored: " + units.Some(failed, 10)
	}
	s.server.Emit(e)
}
