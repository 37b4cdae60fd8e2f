package jobs

import (
	"cmp"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// hangsAfter is how long a step of a Kind.Routine job may run before List shows the job to the operator.
const hangsAfter = 10 * time.Second

// listing holds the fields of a Job that serve only to describe it in Runner.List.
type listing struct {
	volume, detail string
	progress
}

// progress describes the running step.
type progress struct {
	done, total int64 // bytes
	first       int64 // the value of done at the time since; the rate is measured from there
	since       time.Time
	stalled     error
}

// Begin adds an entry to the list of jobs for work that the caller does in its own goroutine. total is the size of the
// work in bytes. The caller removes the entry with Job.End.
func (r *Runner) Begin(kind string, total int64) *Job {
	j := r.Add(Kind{Name: kind}, nil)
	r.mu.Lock()
	defer r.mu.Unlock()
	j.running = true
	j.began = time.Now()
	j.progress = progress{total: total, since: time.Now()}
	return j
}

// About sets the volume and the detail that the list of jobs shows for j. If j's Runner belongs to a volume, the list
// shows that volume instead.
func (j *Job) About(volume, detail string) {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	j.volume = volume
	j.detail = detail
}

// Measure records that the running step has processed done of total bytes. The time left is estimated from the rate
// since the first call.
func (j *Job) Measure(done, total int64) {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	if total != j.total || done < j.done {
		j.first = done
		j.since = time.Now()
	}
	j.done = min(done, total)
	j.total = total
}

// Reach records that the running step has processed done bytes. Unlike Measure, it keeps the total.
func (j *Job) Reach(done int64) {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	j.done = min(done, j.total)
}

// Wait records why the running step makes no progress, for the list of jobs; nil clears the reason. It does not block.
func (j *Job) Wait(why error) {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	j.stalled = why
}

// Report returns the job's entry in the list of jobs, without the additions of Kind.Describe. The entry's State is ""
// if no step is running or planned.
func (j *Job) Report() client.Job {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	return j.reportLocked()
}

func (j *Job) reportLocked() client.Job {
	l := client.Job{Kind: j.kind.Name, Volume: j.volume, Detail: j.detail, Routine: j.kind.Routine, DoneBytes: j.done, TotalBytes: j.total, Failures: j.failures}
	if j.r.volume != nil {
		l.Volume = j.r.volume()
	}
	if err := cmp.Or(j.stalled, j.err); err != nil {
		l.Obstacle = err.Error()
	}
	switch {
	case j.running:
		l.State = client.JobRunning
		l.RunningSeconds = time.Since(j.began).Seconds()
		if j.done > j.first {
			l.LeftSeconds = time.Since(j.since).Seconds() * float64(j.total-j.done) / float64(j.done-j.first)
		}
	case j.queued:
		l.State = client.JobQueued
	case !j.at.IsZero():
		l.State = client.JobWaiting
		l.NextTrySeconds = max(0, time.Until(j.at), time.Until(j.gapEnd)).Seconds()
	case time.Now().Before(j.retryAt) && (j.err != nil || j.gapEnd.Before(j.retryAt)):
		l.State = client.JobWaiting
		l.NextTrySeconds = time.Until(j.retryAt).Seconds()
	}
	return l
}

// List returns the jobs of the whole server that are running or planned, sorted by kind and volume. Unless all is set,
// it omits the Kind.Routine jobs that neither fail nor hang.
func (r *Runner) List(all bool) (list []client.Job) {
	var jobs []*Job
	r.mu.Lock()
	for _, part := range r.runners {
		jobs = append(jobs, part.jobs...)
	}
	r.mu.Unlock()
	for _, j := range jobs {
		l := j.Report()
		if j.kind.Describe != nil {
			j.kind.Describe(&l)
		}
		if l.State != "" && (all || !l.Routine || l.Obstacle != "" || l.RunningSeconds >= hangsAfter.Seconds()) {
			list = append(list, l)
		}
	}
	slices.SortStableFunc(list, func(a, b client.Job) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Volume, b.Volume)) })
	return list
}
