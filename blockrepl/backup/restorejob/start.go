package restorejob

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the admin API. Does: stores a planned job in the directory, reports on a job, and cancels jobs. Goes to:
// plan.go first; tend.go finds the job in the directory.

const (
	// planWait bounds the planning, which reads the description and the lists of every archived volume.
	planWait = time.Hour
	// plansMax bounds the jobs that one server plans at a time.
	plansMax = backupmeta.RestoreSlots
	// rowsAtOnce bounds the rows of a job that one message to the directory carries. A row has at most 16 KiB.
	rowsAtOnce = 256
	// claimPause is the mean pause between two attempts to get the cluster-wide lock (claim) for starting a job.
	claimPause = 200 * time.Millisecond
)

// stopRoute has a server stop its work on jobs. It answers with the ids of those that it was still planning.
var stopRoute = relay.Route[stopRequest, []string]{Path: "/peer/restore-job/stop"}

type stopRequest struct {
	Ended []directory.Entry `json:"ended,omitempty"` // the specs of the canceled jobs
	// Plans has the ids of jobs that are still being planned, and must not start. AllPlans selects all such jobs.
	Plans    []string `json:"plans,omitempty"`
	AllPlans bool     `json:"all_plans,omitempty"`
	DryRun   bool     `json:"dry_run,omitempty"`
}

// Start plans a job and stores it, or returns the running job of the same request. Unless the request is a dry run, the
// work continues if ctx ends, so that the job starts even if the operator closes the terminal.
func (s *Service) Start(ctx context.Context, q client.RestoreJobRequest) (client.RestoreJob, error) {
	typedAt := q.At
	if err := checkRequest(&q, s.server.Wall()); err != nil {
		return client.RestoreJob{}, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	o := &spec{specBody: specBody{Format: formatOf(&q), Request: q, TypedAt: typedAt, Operator: operatorOf(ctx)}}
	if q.DryRun {
		return s.dryRun(o.actingFor(ctx, s.server.ID()), o)
	}
	var job client.RestoreJob
	result := make(chan error, 1)
	if !s.server.Host().Jobs.Go(func(ctx context.Context) {
		var err error
		job, err = s.start(o.actingFor(ctx, s.server.ID()), o)
		result <- err
	}) {
		return client.RestoreJob{}, fault.Because(client.CauseUnavailable, fmt.Errorf("%w: server %s is stopping", replica.ErrRefused, s.server.ID()))
	}
	select {
	case err := <-result:
		return job, err
	case <-ctx.Done():
		return client.RestoreJob{}, ctx.Err()
	}
}

func (s *Service) dryRun(ctx context.Context, o *spec) (client.RestoreJob, error) {
	remarks, err := s.findSource(ctx, &o.Request)
	if err != nil {
		return client.RestoreJob{}, err
	}
	p, err := s.plan(ctx, o)
	if err != nil {
		return client.RestoreJob{}, err
	}
	o.Settings = s.adoptSettings(ctx, o, p)
	o.Request.DryRun = false
	volumes := p.rows()
	same := s.sameJob(o)
	failTaken(s.server.Directory().Metadata(), volumes, same)
	for i := range volumes {
		if volumes[i].isPending() {
			volumes[i].Outcome = client.RestorePlanned
		}
	}
	job := o.report(volumes)
	job.Warnings = append(job.Warnings, remarks...)
	job.Refusal, _ = errors.AsType[*client.CommandError](p.lost)
	if same != nil {
		job.Warnings = append(job.Warnings, fmt.Sprintf("the job %s is running for the same request, so the command would only watch it", same.Job))
	}
	return job, nil
}

func (s *Service) start(ctx context.Context, o *spec) (client.RestoreJob, error) {
	if s.countPlans() >= plansMax {
		return client.RestoreJob{}, refusal(fmt.Sprintf("server %s is planning %d restores already", s.server.ID(), plansMax), "see blockrepl jobs, and try again later")
	}
	id := fmt.Sprintf("%08x", rand.Uint32())
	ctx, end := s.begin(ctx, id, true)
	defer end()
	ctx, cancel := context.WithTimeout(ctx, planWait)
	defer cancel()
	listed := s.server.Host().Jobs.Begin(client.RestoreJobKind, 0)
	defer listed.End()
	listed.About("", "job "+id+": planning")

	remarks, err := s.findSource(ctx, &o.Request)
	if err := cmp.Or(checkPlanning(ctx), err); err != nil {
		return client.RestoreJob{}, err
	}
	job, err := s.joinOrPlan(ctx, id, o)
	job.Warnings = append(job.Warnings, remarks...)
	return job, err
}

// checkPlanning returns a refusal if the planning's context has ended.
func checkPlanning(ctx context.Context) error {
	if ctx.Err() != nil {
		return refusal("the restore was canceled or timed out while it was planned, and nothing was changed", "")
	}
	return nil
}

func (s *Service) joinOrPlan(ctx context.Context, id string, o *spec) (client.RestoreJob, error) {
	if s.server.Directory().CheckMajority() == nil { // without a majority the planning below fails, and says what to type
		_ = s.server.Directory().Refresh(ctx, specKeys()) // the error is ignored, because s.store refreshes again and fails then
		if same := s.sameJob(o); same != nil {
			return s.join(ctx, same)
		}
	}
	p, err := s.plan(ctx, o)
	if err := cmp.Or(checkPlanning(ctx), err); err != nil {
		return client.RestoreJob{}, err
	}
	o.Settings = s.adoptSettings(ctx, o, p)
	job, err := s.store(ctx, id, o, p.rows())
	if err != nil && o.Settings != nil && len(o.Settings.Taken) > 0 {
		err = operation.AfterChange(err)
	}
	return job, err
}

func (s *Service) countPlans() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, work := range s.active {
		if work.planning {
			n++
		}
	}
	return n
}

// sameJob returns the running job that has the same request and the same projects as the new spec o, or nil.
func (s *Service) sameJob(o *spec) *spec {
	typed := o.Request
	typed.At = o.TypedAt
	for _, running := range runningIn(s.server.Directory().Metadata()) {
		if running.hasRequest(typed) && maySee(o.Operator, running.Operator) && maySee(running.Operator, o.Operator) {
			return running
		}
	}
	return nil
}

func (s *Service) join(ctx context.Context, o *spec) (client.RestoreJob, error) {
	volumes, err := s.volumesOf(ctx, o)
	job := o.report(volumes)
	job.Joined = true
	return job, err
}

// failTaken fails each pending volume that a running job is already restoring. It ignores the job except, which may be
// nil.
func failTaken(t *directory.Metadata, volumes []volumeRow, except *spec) {
	taken := takenBy(t, func(o *spec) bool { return except == nil || o.Job != except.Job })
	for i := range volumes {
		if v := &volumes[i]; v.isPending() && taken[v.Volume] != "" {
			v.failAsTaken(taken[v.Volume])
		}
	}
}

// takenBy returns the volumes that the selected running jobs have yet to restore, each with its job's id.
func takenBy(t *directory.Metadata, selects func(*spec) bool) map[string]string {
	taken := map[string]string{}
	pendingIn(t, func(o *spec, v *volumeRow) {
		if selects(o) {
			taken[v.Volume] = o.Job
		}
	})
	return taken
}

func (v *volumeRow) failAsTaken(job string) {
	v.fail(refusal(fmt.Sprintf("the job %s is restoring the volume", job), "wait for that job, or stop it: "+finding.Run("backup restore", "--cancel", job).Text))
}

// store has a majority store a planned job under an id, unless there is nothing to restore. The spec is stored last, so
// that any server that finds the spec can also get the volumes' rows.
func (s *Service) store(ctx context.Context, id string, o *spec, volumes []volumeRow) (client.RestoreJob, error) {
	hasWork := func() bool { return slices.ContainsFunc(volumes, func(v volumeRow) bool { return v.isPending() }) }
	if !hasWork() {
		return o.report(volumes), nil
	}
	d := s.server.Directory()
	release, err := s.claimStart(ctx)
	if err != nil {
		return client.RestoreJob{}, notStarted(err)
	}
	defer release()
	if err := s.refreshRunning(ctx); err != nil {
		return client.RestoreJob{}, notStarted(err)
	}
	if same := s.sameJob(o); same != nil {
		return s.join(ctx, same)
	}
	failTaken(d.Metadata(), volumes, nil)
	if !hasWork() {
		return o.report(volumes), nil
	}
	if err := checkShare(runningIn(d.Metadata()), o); err != nil {
		return client.RestoreJob{}, unavailable(err.Error(), "see "+finding.Run("jobs").Text+", and try again when one has ended")
	}
	slot, free := chooseSlot(d.Metadata(), s.server.Wall())
	if !free {
		return client.RestoreJob{}, refusal(fmt.Sprintf("%d restore jobs are running already", backupmeta.RestoreSlots), "see blockrepl jobs, and try again when one has ended")
	}
	o.Slot = slot
	o.Job = id
	o.Server = s.server.ID()
	o.Volumes = len(volumes)
	if err := o.entry().Check(); err != nil {
		return client.RestoreJob{}, fmt.Errorf("%w: the request is too long; use fewer patterns: %w", server.ErrBadRequest, err)
	}
	if err := s.storeVolumes(ctx, o, volumes); err != nil {
		return client.RestoreJob{}, notStarted(err)
	}
	s.mu.Lock()
	s.fresh[id] = true
	s.mu.Unlock()
	return o.report(volumes), s.commitSpecs(ctx, false, o.entry())
}

// checkShare refuses the job of an operator whose team has used up its share of the slots.
func checkShare(running []*spec, next *spec) error {
	teamOf := func(o *spec) string { return cmp.Or(o.Operator, new(access.Identity)).Team() }
	var tally fair.Tally
	for _, o := range running {
		tally.Add(teamOf(o), 1)
	}
	return tally.Check(fair.Limit{Max: backupmeta.RestoreSlots, What: "restore jobs that can run at once"}, teamOf(next))
}

// commitSpecs stores the specs that start or end jobs. If one is overtaken, the outcome is unknown, because the servers
// may have acted on it, and the others are stored.
func (s *Service) commitSpecs(ctx context.Context, force bool, specs ...directory.Entry) error {
	err := s.server.Directory().Commit(ctx, force, specs...)
	if errors.Is(err, dirsync.ErrOvertaken) {
		return finding.Errorf("%w: %w; see %v", replica.ErrUnknown, err, finding.Run("jobs"))
	}
	return err
}

// notStarted turns an error that occurred before the job's spec was stored into a refusal. Volume rows that were stored
// by then have no effect without the spec.
func notStarted(err error) error {
	return unavailable("the restore job cannot be stored: "+err.Error(), "")
}

// claimStart makes this the only command of the cluster that is starting a job.
func (s *Service) claimStart(ctx context.Context) (release func(), err error) {
	var token record.VolumeID
	binary.LittleEndian.PutUint64(token[:], rand.Uint64())
	for began := time.Now(); ; {
		release, err = s.server.Directory().Claim(ctx, false, directory.RestoreStart(token))
		if !fault.Is[*directory.TakenError](err) || time.Since(began) > directory.ClaimKept || !clock.Sleep(ctx, rand.N(2*claimPause)) {
			return release, err
		}
	}
}

// storeVolumes stores the rows of the job's volumes in the cluster's directory. It first sets o.Run, the number that
// ranks this job above the earlier jobs in its slot.
func (s *Service) storeVolumes(ctx context.Context, o *spec, volumes []volumeRow) error {
	if err := s.refresh(ctx, o.volumeKeys()); err != nil {
		return err
	}
	o.Run = nextRun(s.server.Directory().Metadata(), o.Slot, o.Volumes)
	var entries []directory.Entry
	for i, v := range volumes {
		entries = append(entries, o.volumeEntry(i, v))
	}
	for batch := range slices.Chunk(entries, rowsAtOnce) {
		if err := s.server.Directory().Commit(ctx, false, batch...); err != nil {
			return err
		}
	}
	return nil
}

func (o *spec) volumeKeys() (keys []directory.Key) {
	for i := range o.Volumes {
		keys = append(keys, backupmeta.RestoreKey(o.Slot, i+1))
	}
	return keys
}

// refresh updates this server's copy of the directory rows with these keys to what a majority has stored.
func (s *Service) refresh(ctx context.Context, keys []directory.Key) error {
	for batch := range slices.Chunk(keys, rowsAtOnce) {
		if err := s.server.Directory().Refresh(ctx, batch); err != nil {
			return err
		}
	}
	return nil
}

// refreshRunning updates the specs of all jobs from a majority, and fetches the running jobs' volume rows that this
// server lacks.
func (s *Service) refreshRunning(ctx context.Context) error {
	if err := s.refresh(ctx, specKeys()); err != nil {
		return err
	}
	for _, o := range runningIn(s.server.Directory().Metadata()) {
		if _, err := s.volumesOf(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

// volumesOf returns the volumes of a job. It fetches the rows that have not reached this server yet.
func (s *Service) volumesOf(ctx context.Context, o *spec) ([]volumeRow, error) {
	volumes, missing := o.volumesIn(s.server.Directory().Metadata())
	if len(missing) == 0 {
		return volumes, nil
	}
	if err := s.refresh(ctx, missing); err != nil {
		return nil, err
	}
	volumes, missing = o.volumesIn(s.server.Directory().Metadata())
	if len(missing) > 0 {
		return nil, unavailable(fmt.Sprintf("the servers that answer lack %d volumes of the job %s", len(missing), o.Job),
			"start the other servers; or cancel the job, and repeat the restore: "+finding.Run("backup restore", "--cancel", o.Job).Text)
	}
	return volumes, nil
}

// Job reports on a job. A server without a majority refuses, because the job may have moved on without it.
func (s *Service) Job(ctx context.Context, id string) (client.RestoreJob, error) {
	find := func() *spec {
		specs := visibleTo(ctx, specsIn(s.server.Directory().Metadata()))
		if i := slices.IndexFunc(specs, func(o *spec) bool { return o.Job == id }); i >= 0 {
			return specs[i]
		}
		return nil
	}
	o := find()
	if o == nil || !o.Ended && s.server.Directory().CheckMajority() != nil {
		if err := s.refresh(ctx, specKeys()); err != nil {
			return client.RestoreJob{}, fmt.Errorf("server %s cannot know the state of the job: %w", s.server.ID(), err)
		}
		o = find()
	}
	if o == nil {
		return client.RestoreJob{}, fmt.Errorf("%w: there is no restore job %.20q", server.ErrNotFound, id)
	}
	volumes, err := s.volumesOf(ctx, o)
	return o.report(volumes), err
}

// CheckUnread returns an error if a running job is still to read an archived volume, or if that cannot be known.
func (s *Service) CheckUnread(ctx context.Context, name string, id record.VolumeID) error {
	if err := s.refreshRunning(ctx); err != nil {
		why := err.Error()
		// Reworded, because the error's own text advises a flag that backup remove lacks.
		if few, ok := errors.AsType[*directory.NoMajorityError](err); ok {
			why = few.Reason() + "; " + few.Next()
		}
		return fault.Because(client.CauseUnavailable, fmt.Errorf("%w: server %s cannot know whether a restore is reading the backups of %s: %s", replica.ErrRefused, s.server.ID(), name, why))
	}
	if job := readerOf(s.server.Directory().Metadata(), id.String()); job != "" {
		return fault.Because(client.CauseInUse, finding.Errorf("%w: the job %s is restoring from the backups of %s; wait for it, or stop it: %v",
			replica.ErrRefused, job, name, finding.Run("backup restore", "--cancel", job)))
	}
	return nil
}

// Cancel ends running jobs, and waits until their servers have stopped working on them.
func (s *Service) Cancel(ctx context.Context, q client.CancelRestoreJobsRequest) (r client.CancelRestoreJobsReport, err error) {
	r.Jobs = []client.RestoreJob{}
	d := s.server.Directory()
	if err := s.refresh(ctx, specKeys()); err != nil && !q.NoMajority {
		return r, unavailable(err.Error(), "to cancel the jobs that this server knows of, add --no-majority")
	}
	// Stop the jobs that are being planned first, so that none of them starts after the running jobs are listed below.
	r.Planning, _ = s.stopAll(ctx, stopRequest{Plans: q.IDs, AllPlans: len(q.IDs) == 0, DryRun: q.DryRun})
	var ended []*spec
	var entries []directory.Entry
	_ = s.refresh(ctx, specKeys()) // the error is ignored: a refresh has just succeeded, or q.NoMajority is set
	for _, o := range visibleTo(ctx, runningIn(d.Metadata())) {
		if len(q.IDs) == 0 || slices.Contains(q.IDs, o.Job) {
			o = o.end(true, s.server.Wall())
			ended, entries = append(ended, o), append(entries, o.entry())
			r.Planning = slices.DeleteFunc(r.Planning, func(id string) bool { return id == o.Job })
		}
	}
	for _, id := range q.IDs {
		if !slices.Contains(r.Planning, id) && !slices.ContainsFunc(ended, func(o *spec) bool { return o.Job == id }) {
			r.Warnings = append(r.Warnings, fmt.Sprintf("no restore job %.20q is running", id))
		}
	}
	if len(r.Warnings) > 0 && len(ended)+len(r.Planning) == 0 {
		return r, finding.Errorf("%w: %s; see %v", server.ErrNotFound, r.Warnings[0], finding.Run("jobs"))
	}
	var answered []record.ServerID
	if len(ended) > 0 && !q.DryRun {
		if err := s.commitSpecs(ctx, q.NoMajority, entries...); err != nil {
			if len(r.Planning) > 0 {
				err = fmt.Errorf("%w: the jobs that were being planned are canceled, but the others may still run: %w", replica.ErrIncomplete, err)
			}
			return r, err
		}
		_, answered = s.stopAll(ctx, stopRequest{Ended: entries})
	}
	for _, o := range ended {
		volumes, _ := o.volumesIn(d.Metadata())
		r.Jobs = append(r.Jobs, o.report(volumes))
		if !q.DryRun && !slices.Contains(answered, o.Server) {
			r.Warnings = append(r.Warnings, fmt.Sprintf("server %s ran the job %s, and does not answer; that server stops the job when it learns of the cancellation", o.Server, o.Job))
		}
	}
	return r, nil
}

// stopAll calls stopRoute on all reachable servers. It returns the ids of the selected jobs that were still being
// planned, and the servers that answered.
func (s *Service) stopAll(ctx context.Context, q stopRequest) (plans []string, answered []record.ServerID) {
	servers := s.server.Directory().View().Where(directory.Seen.Answers)
	for _, a := range stopRoute.Within(requestWait).All(ctx, s.server.Relay, servers, q) {
		if a.Err == nil {
			plans = append(plans, a.Answer...)
			answered = append(answered, a.From)
		}
	}
	return plans, answered
}

func (s *Service) stop(ctx context.Context, q stopRequest) (plans []string, err error) {
	if err := s.server.Directory().Put(q.Ended...); err != nil {
		return nil, err
	}
	s.mu.Lock()
	all := maps.Clone(s.active)
	s.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(all)) {
		work := all[id]
		ended := slices.ContainsFunc(q.Ended, func(e directory.Entry) bool {
			row := directory.As[backupmeta.Restore](e)
			return row != nil && row.Job == id
		})
		if work.planning && (q.AllPlans || slices.Contains(q.Plans, id)) && maySee(operatorOf(ctx), work.operator) {
			plans = append(plans, id)
		} else if !ended {
			continue
		}
		if q.DryRun {
			continue
		}
		work.cancel()
		select {
		case <-work.done:
		case <-ctx.Done():
			return plans, ctx.Err()
		}
	}
	return plans, nil
}
