package web

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: plan.go. Does: stores a plan under a random id, and runs it at most once when the operator
// confirms. Goes to: the job's page. A job outlives its browser tab, but not the server's process.

const (
	// jobsMax bounds the stored jobs. The oldest that is not running is dropped.
	jobsMax = 64
	// runningMax bounds the running jobs. Further confirmations are rejected.
	runningMax = 16
	// previewLife is how long a preview can be confirmed.
	previewLife = 10 * time.Minute
	// resultWait is how long a confirmation waits for the result before it shows the progress instead.
	resultWait = 2 * time.Second
)

// job is a previewed command.
type job struct {
	ID   string
	Form *form
	Plan *plan
	made time.Time
	done chan struct{} // closed when it has ended

	// jobs.mu guards the rest.
	Started, Running bool
	Work             *client.WorkStatus
	Report           any
	Error            string
}

// jobs stores the jobs. The zero value is ready to use.
type jobs struct {
	mu      sync.Mutex
	list    []*job // oldest first
	running int
}

func (s *jobs) add(f *form, p *plan) (id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.list) == jobsMax {
		i := slices.IndexFunc(s.list, func(j *job) bool { return !j.Running }) // runningMax < jobsMax
		s.list = slices.Delete(s.list, i, i+1)
	}
	j := &job{ID: rand.Text(), Form: f, Plan: p, made: time.Now(), done: make(chan struct{})}
	s.list = append(s.list, j)
	return j.ID
}

// find returns a job, or nil, and a copy that can be read without the lock.
func (s *jobs) find(id string) (*job, job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, j := range s.list {
		if j.ID == id {
			return j, *j
		}
	}
	return nil, job{}
}

// start marks j as running, or returns the reason not to. Both results are zero for a repeated confirmation.
func (s *jobs) start(j *job, now *sample, typed string) (started bool, refusal string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	replaced := func(v *client.ClusterVolume) bool {
		current := now.status.ClusterVolume(v.Name)
		return current == nil || current.UUID != v.UUID
	}
	switch v := j.Form.Volume; {
	case j.Started:
		return false, ""
	case j.Plan.Refusal != "":
		return false, "The dry run ruled this command out."
	case time.Since(j.made) > previewLife, v != nil && replaced(v):
		return false, "This preview is out of date. Choose Edit to repeat it."
	case j.Plan.Danger != "" && typed != v.Name:
		return false, fmt.Sprintf("%q is not %q.", typed, v.Name)
	case s.running == runningMax:
		return false, fmt.Sprintf("%d commands are running already. Try again when one has ended.", runningMax)
	}
	j.Started, j.Running = true, true
	s.running++
	return true, ""
}

// runJob ends with the command, at the latest after the action's timeout.
func (p *pages) runJob(j *job) {
	ctx, cancel := context.WithTimeout(context.Background(), j.Form.Action.timeout)
	defer cancel()
	s := &p.jobs
	report, err := j.Plan.run(ctx, func(w client.WorkStatus) {
		s.mu.Lock()
		defer s.mu.Unlock()
		j.Work = &w
	})
	p.watch.outdated.Store(true)
	s.mu.Lock()
	defer s.mu.Unlock()
	j.Running, j.Report, j.Error = false, report, failureText(err)
	s.running--
	close(j.done)
}

// failureText adds advice to the errors that leave a command half done or in doubt.
func failureText(err error) string {
	half, partial := errors.AsType[*client.CloneError](err)
	switch {
	case err == nil:
		return ""
	case partial:
		return fmt.Sprintf("%v; repeat the command to resume, or abandon the clone: blockrepl volume remove %s", err, half.Partial)
	case errors.Is(err, context.DeadlineExceeded):
		return "The server did not answer in time. The command may still take effect."
	}
	return err.Error()
}

// preview runs the dry run of a form. It returns the new job's id, or an error page.
func (p *pages) preview(r *http.Request, now *sample) (string, *frame) {
	f, missing := newForm(r, now, r.PostForm)
	if missing != nil {
		return "", missing
	}
	if f.Volume != nil {
		f.Volume = new(*f.Volume) // the job must not keep the whole survey in memory
	}
	ctx, cancel := context.WithTimeout(r.Context(), commandWait)
	defer cancel()
	planned := &plan{Result: f.Back}
	if err := f.Action.plan(ctx, &input{form: f, api: p.api, self: now.status.Server, admin: adminAddr(r)}, planned); err != nil {
		return "", showForm(r, now, r.PostForm, err)
	}
	return p.jobs.add(f, planned), nil
}

// confirm starts a job. It returns the job's id, or an error page.
func (p *pages) confirm(r *http.Request, now *sample) (string, *frame) {
	j, _ := p.jobs.find(r.URL.Query().Get("job"))
	if j == nil {
		return "", p.showJob(r, now, "")
	}
	started, refusal := p.jobs.start(j, now, strings.TrimSpace(r.PostForm.Get("confirm")))
	if refusal != "" {
		return "", p.showJob(r, now, refusal)
	}
	if started {
		go p.runJob(j)
	}
	select {
	case <-j.done:
	case <-time.After(resultWait):
	}
	return j.ID, nil
}

// showJob returns a job's preview, progress or result. refusal explains a rejected confirmation.
func (p *pages) showJob(r *http.Request, now *sample, refusal string) *frame {
	found, j := p.jobs.find(r.URL.Query().Get("job"))
	if found == nil {
		return failure(r, now, http.StatusNotFound, "This command is too old, or the server has restarted. If you had confirmed it, check the volume and its events.")
	}
	if j.Running && j.Work == nil && j.Form.Volume != nil { // a rollback reports its progress in the master's status
		if v := now.status.ClusterVolume(j.Form.Volume.Name); v != nil {
			if st := p.volumeDetail(r.Context(), now, v).members[v.Server]; st != nil {
				j.Work = st.Work
			}
		}
	}
	f := newFrame(r, now, "job", j.Form.Title, &j)
	f.Live = j.Running
	if refusal != "" {
		j.Error, f.status = refusal+" Nothing was changed.", http.StatusUnprocessableEntity
	}
	return f
}
