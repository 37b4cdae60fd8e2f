package web

import (
	"cmp"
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
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: plan.go. Does: stores a plan under a random id, and runs it at most once when the operator
// confirms. Goes to: the task's page. A task outlives its browser tab, but not the process that serves the page.

const (
	// tasksMax bounds the stored tasks. The oldest that is not running is dropped.
	tasksMax = 64
	// runningMax bounds the running tasks. Further confirmations are rejected.
	runningMax = 16
	// previewLife is how long after the preview of a command the operator can still confirm it.
	previewLife = 10 * time.Minute
	// resultWait is how long a confirmation waits for the result before it shows the progress instead.
	resultWait = 2 * time.Second
)

// task is a command that the operator has previewed, and may confirm.
type task struct {
	ID   string
	Form *form
	Plan *plan
	made time.Time
	done chan struct{} // closed when the command has ended

	// tasks.mu guards the fields below.
	Started, Running bool
	Work             *client.WorkStatus
	Report           any
	Error            client.Advice
}

// tasks stores the tasks. The zero value is ready to use.
type tasks struct {
	mu      sync.Mutex
	list    []*task // oldest first
	running int
}

func (s *tasks) add(f *form, p *plan) (id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.list) == tasksMax {
		i := slices.IndexFunc(s.list, func(t *task) bool { return !t.Running }) // always finds one, because runningMax < tasksMax
		s.list = slices.Delete(s.list, i, i+1)
	}
	t := &task{ID: rand.Text(), Form: f, Plan: p, made: time.Now(), done: make(chan struct{})}
	s.list = append(s.list, t)
	return t.ID
}

// find returns the task with that id, or nil. It also returns a copy of the task that can be read without the lock.
func (s *tasks) find(id string) (*task, task) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.list {
		if t.ID == id {
			return t, *t
		}
	}
	return nil, task{}
}

// start marks t as running, or returns the reason why it may not run. If the operator confirms a task that has already
// started, start returns false and "".
func (s *tasks) start(t *task, now *sample, typed string) (started bool, refusal string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	replaced := func(v *client.ClusterVolume) bool {
		current := now.status.ClusterVolume(v.Name)
		return current == nil || current.UUID != v.UUID
	}
	switch v := t.Form.Volume; {
	case t.Started:
		return false, ""
	case t.Plan.Refusal.Text != "":
		return false, "The preview showed that this command cannot run."
	case time.Since(t.made) > previewLife, v != nil && replaced(v):
		return false, "This preview is out of date. Choose Edit to repeat it."
	case t.Plan.Danger != "" && typed != t.Form.Confirm:
		return false, fmt.Sprintf("%q is not %q.", typed, t.Form.Confirm)
	case s.running == runningMax:
		return false, fmt.Sprintf("%d commands are running already. Try again when one has ended.", runningMax)
	}
	t.Started = true
	t.Running = true
	s.running++
	return true, ""
}

// Running returns the command lines of the confirmed commands that have not ended.
func (p *Pages) Running() (commands []string) {
	p.tasks.mu.Lock()
	defer p.tasks.mu.Unlock()
	for _, t := range p.tasks.list {
		if t.Running {
			commands = append(commands, t.Plan.Command)
		}
	}
	return commands
}

// runTask runs a confirmed command and stores its result in t. It returns at the latest after the action's timeout.
// The command has the rights of the identity in ctx.
func (p *Pages) runTask(ctx context.Context, t *task) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(t.Form.Action.timeout, commandWait))
	defer cancel()
	s := &p.tasks
	report, err := t.Plan.run(ctx, func(w client.WorkStatus) {
		s.mu.Lock()
		defer s.mu.Unlock()
		t.Work = &w
	})
	p.watch.outdated.Store(true)
	p.details.forget()
	s.mu.Lock()
	defer s.mu.Unlock()
	t.Running, t.Report, t.Error = false, report, t.Form.explain(withOutcome(err))
	s.running--
	close(t.done)
}

// withOutcome adds advice to the errors that leave a command half done or in doubt.
func withOutcome(err error) error {
	half, partial := errors.AsType[*client.CloneError](err)
	lost, unanswered := errors.AsType[*client.NoAnswerError](err)
	switch {
	case partial:
		return finding.Errorf("%w; repeat the command to resume, or abandon the clone: %v", err, finding.Run("volume remove", half.Partial))
	case errors.Is(err, context.DeadlineExceeded):
		return errors.New("the server did not answer in time; the command may still take effect")
	case unanswered && lost.OutcomeUnknown():
		return fmt.Errorf("%w; the command may still take effect", err)
	}
	return err
}

// preview runs the dry run of a form. It returns the new task's id, or an error page.
func (p *Pages) preview(r *http.Request, now *sample) (string, *frame) {
	f, missing := newForm(r, now, r.PostForm)
	if missing != nil {
		return "", missing
	}
	if f.Volume != nil {
		f.Volume = new(*f.Volume) // copy it, or the task would keep the whole cluster status in memory
	}
	ctx, cancel := context.WithTimeout(r.Context(), commandWait)
	defer cancel()
	planned := &plan{Result: f.Back}
	if err := f.Action.plan(ctx, &input{form: f, api: p.api, target: p.targetFlags(r)}, planned); err != nil {
		return "", p.showForm(r, now, r.PostForm, err)
	}
	return p.tasks.add(f, planned), nil
}

// confirm starts a task. It returns the task's id, or an error page.
func (p *Pages) confirm(r *http.Request, now *sample) (string, *frame) {
	t, _ := p.tasks.find(r.URL.Query().Get("job"))
	if t == nil {
		return "", p.showTask(r, now, "")
	}
	started, refusal := p.tasks.start(t, now, strings.TrimSpace(r.PostForm.Get("confirm")))
	if refusal != "" {
		return "", p.showTask(r, now, refusal)
	}
	if started {
		go p.runTask(context.WithoutCancel(r.Context()), t)
	}
	select {
	case <-t.done:
	case <-time.After(resultWait):
	}
	return t.ID, nil
}

// showTask returns a task's preview, progress or result. refusal explains a rejected confirmation.
func (p *Pages) showTask(r *http.Request, now *sample, refusal string) *frame {
	found, t := p.tasks.find(r.URL.Query().Get("job"))
	if found == nil {
		return failure(r, now, http.StatusNotFound, "This command is too old, or the program that serves this page has restarted. If you had confirmed it, check the volume and its events.")
	}
	if t.Running && t.Work == nil && t.Form.Volume != nil { // a rollback reports its progress in the master's status
		if v := now.status.ClusterVolume(t.Form.Volume.Name); v != nil {
			if st := p.volumeDetail(r.Context(), now, v).members[v.Server]; st != nil {
				t.Work = st.Work
			}
		}
	}
	f := newFrame(r, now, "task", t.Form.Title, &t)
	f.Live = t.Running
	if refusal != "" {
		t.Error = finding.Manual(refusal + " Nothing was changed.")
		f.status = http.StatusUnprocessableEntity
	}
	return f
}
