// Package hook runs an operator's program for each event, with the event as JSON on its standard input.
// Events of many volumes with one cause are merged.
//
// One program runs at a time, in event order. The server never waits for it: if it falls behind, events are
// dropped and counted in the log. A program that runs too long is killed, and its children always end with
// it.
package hook

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/loglimit"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

const (
	// DefaultTimeout is the default of Options.Timeout.
	DefaultTimeout = 10 * time.Second
	// queueMax bounds the queued events. Further events are dropped.
	queueMax = 1024
	// outputMax bounds the program output kept for logging a failure, in bytes.
	outputMax = 4 << 10
	// pipeWait is how long to wait for the rest of the hook program's output after its process group was killed.
	pipeWait = 500 * time.Millisecond
)

// Options selects the hook program, and the kinds of events for which it runs.
type Options struct {
	Command []string           // the program's path and its arguments; empty: none
	Events  []client.EventKind // nil: all
	Timeout time.Duration      // 0: DefaultTimeout
}

// Runner runs the hook program. New starts its goroutine and Close stops it.
type Runner struct {
	log   *slog.Logger
	clock *clock.Clock
	lines loglimit.Lines // limits failure logs
	wake  chan struct{}  // wakes the Runner's goroutine; capacity 1
	done  chan struct{}
	kill  context.CancelFunc

	mu      sync.Mutex // guards the fields below; never held while blocking
	options Options
	delayed delayed
	queue   []client.StateChange     // events whose delay is over, waiting for the program
	out     map[client.EventKind]int // counts the events dropped since the last warning, by kind
	ended   bool                     // set by Close; queued events still run
}

// New returns a Runner and starts its goroutine. It runs no program until Set names one.
func New(log *slog.Logger) *Runner {
	ctx, kill := context.WithCancel(context.Background())
	r := &Runner{log: log, clock: clock.New(), wake: make(chan struct{}, 1), done: make(chan struct{}), kill: kill,
		out: map[client.EventKind]int{}, delayed: delayed{events: wording.Gathering{Gap: delayMost}}}
	go func() {
		defer close(r.done)
		r.run(ctx)
	}()
	return r
}

// Set replaces the options from the next event on.
func (r *Runner) Set(o Options) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.options = o
}

// Enqueue queues an event without blocking. It skips events that originated on another server, which runs its
// own hook.
func (r *Runner) Enqueue(e client.StateChange) {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := &r.options
	if len(o.Command) == 0 || e.Heard || r.ended || o.Events != nil && !slices.Contains(o.Events, e.Kind) {
		return
	}
	if r.delayed.events.Len()+len(r.queue) >= queueMax && !r.delayed.events.Joins(&e) {
		r.out[e.Kind]++
		return
	}
	r.delayed.add(time.Now(), &e)
	clock.Signal(r.wake)
}

// Close runs the hook program for the queued events until none is left or ctx ends. Then it kills the program, if that
// still runs.
func (r *Runner) Close(ctx context.Context) {
	r.mu.Lock()
	r.ended = true
	r.mu.Unlock()
	clock.Signal(r.wake)
	select {
	case <-r.done:
	case <-ctx.Done():
	}
	r.kill()
}

func (r *Runner) run(ctx context.Context) {
	for {
		ended := r.hasEnded() // Check for Close before calling next, because next releases the delayed events early only once it sees Close.
		e, o, ok, due := r.next()
		if ok && ctx.Err() == nil {
			r.once(ctx, &o, &e)
			continue
		}
		if ended {
			return
		}
		select {
		case <-r.wake:
		case <-due:
		}
	}
}

func (r *Runner) hasEnded() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ended
}

// next removes the oldest event from the queue and returns it with the current options. It also logs how many events
// were dropped, once the queue has space again. If the queue is empty, ok is false, and due fires when the delayed
// events are ready; due is nil if there are none.
func (r *Runner) next() (e client.StateChange, o Options, ok bool, due <-chan time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if r.ended {
		now = r.delayed.due
	}
	r.queue = append(r.queue, r.delayed.take(now)...)
	if len(r.queue) == 0 {
		if r.delayed.events.Len() > 0 {
			due = time.After(r.delayed.due.Sub(now))
		}
		return e, o, false, due
	}
	e = r.queue[0]
	r.queue = r.queue[1:]
	if len(r.out) > 0 && len(r.queue) < queueMax/2 {
		var kinds []string
		for _, kind := range slices.Sorted(maps.Keys(r.out)) {
			kinds = append(kinds, fmt.Sprintf("%d %s", r.out[kind], kind))
		}
		clear(r.out)
		r.log.Warn("the hook is too slow; it was not run for some events, which `blockrepl events` still lists", "left_out", strings.Join(kinds, ", "))
	}
	return e, r.options, true, nil
}

// once runs the hook program for one event, and logs a failure.
func (r *Runner) once(ctx context.Context, o *Options, e *client.StateChange) {
	if len(o.Command) == 0 {
		return // a reload of the configuration has removed the hook
	}
	err := runProgram(ctx, o, e)
	if err == nil {
		return
	}
	left, ok := r.lines.Pass(r.clock.Now(), "")
	if !ok {
		return
	}
	args := []any{"program", o.Command[0], "event", string(e.Kind), "volume", e.Volume, "err", err}
	if left > 0 {
		args = append(args, "unlogged", left)
	}
	r.log.Warn("hook failed", args...)
}

func runProgram(ctx context.Context, o *Options, e *client.StateChange) error {
	text, err := json.Marshal(e)
	if err != nil {
		return fmt.Errorf("encode event: %w", err)
	}
	timeout := cmp.Or(o.Timeout, DefaultTimeout)
	var output tail
	cmd := exec.Command(o.Command[0], o.Command[1:]...) // killed below, with its children
	cmd.Env = environment(os.Environ())
	cmd.Dir = "/"
	cmd.Stdin = bytes.NewReader(append(text, '\n'))
	cmd.Stdout = &output
	cmd.Stderr = &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.WaitDelay = pipeWait
	if err := cmd.Start(); err != nil {
		return err
	}
	pid := cmd.Process.Pid
	// The hook must not inherit the server's protection from the OOM killer.
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte("0"), 0) // An error is ignored, because the program may have exited, or may have a higher score already.
	ended := make(chan struct{})
	go func() { // This goroutine ends when the program exits.
		defer close(ended)
		for errors.Is(unix.Waitid(unix.P_PID, pid, nil, unix.WEXITED|unix.WNOWAIT, nil), unix.EINTR) {
		}
	}()
	late := time.NewTimer(timeout)
	defer late.Stop()
	var killed error
	select {
	case <-ended:
	case <-late.C:
		killed = fmt.Errorf("killed after %v", timeout)
	case <-ctx.Done():
		killed = errors.New("killed, because the server stops")
	}
	// The program is not reaped yet, so its process group id cannot have been reused.
	_ = unix.Kill(-pid, unix.SIGKILL)
	err = cmd.Wait()
	switch {
	case killed != nil:
		err = killed
	// A child that left the process group still holds the output pipe, which is no failure of the hook.
	case errors.Is(err, exec.ErrWaitDelay):
		err = nil
	}
	if line := output.line(); err != nil && line != "" {
		err = fmt.Errorf("%w: %s", err, line)
	}
	return err
}

// environment removes the variables that systemd sets for the server alone.
func environment(all []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(v string) bool {
		return strings.HasPrefix(v, "NOTIFY_SOCKET=") || strings.HasPrefix(v, "LISTEN_") || strings.HasPrefix(v, "WATCHDOG_")
	})
}

// tail keeps the end of the program's output.
type tail struct{ b []byte }

func (t *tail) Write(p []byte) (int, error) {
	t.b = append(t.b, p[max(0, len(p)-outputMax):]...)
	t.b = t.b[max(0, len(t.b)-outputMax):]
	return len(p), nil
}

// line returns the last non-blank line.
func (t *tail) line() string {
	lines := strings.Split(strings.TrimSpace(string(t.b)), "\n")
	return strings.TrimSpace(lines[len(lines)-1])
}
