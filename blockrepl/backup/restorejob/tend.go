package restorejob

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: changes of the directory. Does: runs the jobs whose spec names this server, stops the others, and takes
// over a job whose server is lost (J3). Goes to: run.go.

const (
	// tendGap is the shortest interval between two checks of the directory for restore jobs. tendEvery is the longest
	// while a job runs.
	tendGap, tendEvery = 50 * time.Millisecond, time.Second
	// takeoverAfter is how long the first candidate waits before it takes a job over, because the job's server may only
	// be restarting. Each further candidate waits takeoverStagger longer, so that they do not compete.
	takeoverAfter, takeoverStagger = 10 * time.Second, 5 * time.Second
)

// hasLinkRoute asks a server whether it has a link to another one.
var hasLinkRoute = relay.Route[record.ServerID, bool]{Path: "/peer/restore-job/sees"}

func (s *Service) hasLinkTo(_ context.Context, id record.ServerID) (bool, error) {
	return s.server.Directory().Sees(id).Linked(), nil
}

// Tend begins to run and take over the jobs that the directory lists.
func (s *Service) Tend() {
	runner := s.server.Host().Jobs
	retry := backoff.Between(time.Second, retryPauseMax)
	s.runs = runner.Queue(jobs.Kind{Name: "find restore jobs", Routine: true, Gap: tendGap},
		jobs.Kind{Name: client.RestoreJobKind, Retry: retry, Warn: "a restore job cannot continue; retrying"}, s.dueRuns)
	s.takeovers = runner.Queue(jobs.Kind{Name: "find lost restore jobs", Routine: true, Gap: tendGap},
		jobs.Kind{Name: client.RestoreJobKind, Retry: retry}, s.dueTakeovers)
	s.runs.Wake()
}

// dueRuns returns the jobs that this server is to run, and stops its work on all others.
func (s *Service) dueRuns() (due []jobs.Due) {
	s.watch.Do(func() { s.server.Directory().Watch(s.runs.Wake) }) // not in New, because there is no directory before the server starts
	s.mu.Lock()
	defer s.mu.Unlock()
	own := map[string]bool{}
	for _, o := range runningIn(s.server.Directory().Metadata()) {
		if o.Server != s.server.ID() {
			s.takeovers.Wake()
			continue
		}
		own[o.Job] = true
		due = append(due, jobs.Due{Key: o.Job, Detail: o.detail(s.server.Directory().Metadata()), Step: func(ctx context.Context, listed *jobs.Job) error {
			return s.run(ctx, listed, o)
		}})
	}
	for id, work := range s.active {
		if !work.planning && !own[id] {
			work.cancel()
		}
	}
	return due
}

// detail describes a job in the list of jobs.
func (o *spec) detail(t *directory.Metadata) string {
	return fmt.Sprintf("job %s: %d of %d volumes left", o.Job, o.countPending(t), o.Volumes)
}

// dueTakeovers returns the running jobs that this server may take over, because it has lost its link to their server.
func (s *Service) dueTakeovers() (due []jobs.Due) {
	d := s.server.Directory()
	for _, o := range runningIn(d.Metadata()) {
		s.takeovers.WakeIn(tendEvery) // poll, because the loss of a link changes nothing in the directory
		if after, ok := takeoverDelay(d.View(), o.Server); ok {
			due = append(due, jobs.Due{Key: o.Job, Cause: o.Takeovers, After: after, Detail: fmt.Sprintf("job %s: to be taken over from %s", o.Job, o.Server),
				Step: func(ctx context.Context, _ *jobs.Job) error { return s.takeOver(ctx, o) }})
		}
	}
	return due
}

// takeoverDelay returns how long this server, whose view of the cluster is given, waits before it takes a job over from
// the server runner. It returns false if this server must not take over: it has a link to runner, or is a door
// (proxy).
func takeoverDelay(view directory.View, runner record.ServerID) (time.Duration, bool) {
	if seen, member := view.Of(runner); member && seen.Linked() {
		return 0, false
	}
	workers := slices.DeleteFunc(slices.Clone(view), func(s directory.Seen) bool { return !s.Works() })
	rank := slices.IndexFunc(workers, func(s directory.Seen) bool { return s.Self })
	return takeoverAfter + time.Duration(rank)*takeoverStagger, rank >= 0
}

// takeOver makes this server the one that runs a job.
func (s *Service) takeOver(ctx context.Context, lost *spec) error {
	d := s.server.Directory()
	if err := s.refresh(ctx, specKeys()); err != nil {
		return err
	}
	if s.hasMajority(ctx, lost.Server) {
		return fmt.Errorf("server %s has no link to this one, but still runs the job", lost.Server)
	}
	if err := s.checkReadable(ctx, lost); err != nil {
		return fmt.Errorf("server %s cannot read the archive: %w", s.server.ID(), err)
	}
	o := specAt(d.Metadata(), lost.Slot)
	if o == nil || o.Job != lost.Job || o.Takeovers != lost.Takeovers || o.Ended {
		return nil
	}
	o.Takeovers++
	o.Server = s.server.ID()
	if err := d.Commit(ctx, false, o.entry()); err != nil {
		return err
	}
	s.server.Logger().Info("restore job taken over", "job", o.Job, "from", lost.Server.String())
	return nil
}

// hasMajority reports whether server id still has links to a majority. Without this check, two servers that only lack
// the link between them would take a job from each other for ever.
func (s *Service) hasMajority(ctx context.Context, id record.ServerID) bool {
	d := s.server.Directory()
	linked := map[record.ServerID]bool{}
	for _, a := range hasLinkRoute.Within(s.server.Host().PeerTimeout).All(ctx, s.server.Relay, d.View().Where(directory.Seen.Works), id) {
		if a.Err == nil && a.Answer {
			linked[a.From] = true
			linked[id] = true
		}
	}
	return directory.Majority(d.Voters(), func(id record.ServerID) bool { return linked[id] }) == nil
}

// checkReadable returns an error unless this server has the access and the key to read a volume of the job.
func (s *Service) checkReadable(ctx context.Context, o *spec) error {
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	volumes, err := s.volumesOf(ctx, o)
	if err != nil {
		return err
	}
	store, key, err := s.server.OpenArchive(o.Request.ArchivePlace)
	if err != nil {
		return err
	}
	for _, v := range volumes {
		a := &archive.Archive{Store: store, Key: key}
		if v.isPending() && a.Volume.UnmarshalText([]byte(v.Source)) == nil {
			if _, err = inventory.ReadEntry(ctx, a); err == nil {
				break
			}
		}
	}
	return err
}
