// Package hook runs a program of the operator's at each event: it gets the event as JSON on its
// standard input. What happens to many volumes for one reason is one event.
//
// One program runs at a time, in the order of the events. Nothing waits for it: when it is behind,
// events are left out, and the log says how many. One that takes too long is killed, and whatever a
// program has started ends with it.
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

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/clock"
	"github.com/blockrepl/blockrepl/blockrepl/loglimit"
)

const (
	// DefaultTimeout is how long a program may run unless Options say otherwise.
	DefaultTimeout = 10 * time.Second
	// queueMax bounds the events that wait for the program. One more is left out.
	queueMax = 1024
	// outputMax bounds what is kept of a program's output, in bytes, for the log line of its failure.
	outputMax = 4 << 10
	// pipeWait is how long output may still come when everything that could write it was killed.
	pipeWait = 500 * time.Millisecond
)

// Options say what is run, and when.
type Options struct {
	Command []string           // the program's path and its arguments; empty: none
	Events  []client.EventKind // nil: all
	Timeout time.Duration      // 0: DefaultTimeout
}

// Runner runs it. Its goroutine begins with New and ends with Close.
type Runner struct {
	log   *slog.Logger
	clock *clock.Clock
	lines loglimit.Lines // of failures
	wake  chan struct{}  // has room for one
	ends  chan struct{}  // closed by Close: what waits is still done
	done  chan struct{}
	kill  context.CancelFunc

	mu      sync.Mutex // nothing is waited for under it
	options Options
	held    held
	queue   []client.StateChange     // due
	out     map[client.EventKind]int // left out since the last line about it
	ended   bool
}

// New makes a Runner that runs nothing yet.
func New(log *slog.Logger) *Runner {
	ctx, kill := context.WithCancel(context.Background())
	r := &Runner{log: log, clock: clock.New(), wake: make(chan struct{}, 1), ends: make(chan struct{}), done: make(chan struct{}), kill: kill,
		out: map[client.EventKind]int{}, held: held{events: client.Gathering{Gap: holdMost}}}
	go func() {
		defer close(r.done)
		r.run(ctx)
	}()
	return r
}

// Set changes what is run from the next event on.
func (r *Runner) Set(o Options) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.options = o
}

// Tell has the program run for an event, unless another server did it: that one has a hook of its own.
// It does not wait.
func (r *Runner) Tell(e client.StateChange) {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := &r.options
	if len(o.Command) == 0 || e.Heard || r.ended || o.Events != nil && !slices.Contains(o.Events, e.Kind) {
		return
	}
	if r.held.events.Len()+len(r.queue) >= queueMax && !r.held.events.Joins(&e) {
		r.out[e.Kind]++
		return
	}
	r.held.add(time.Now(), &e)
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Close runs what waits, until ctx ends; then it kills the program.
func (r *Runner) Close(ctx context.Context) {
	r.mu.Lock()
	if !r.ended {
		r.ended = true
		close(r.ends)
	}
	r.mu.Unlock()
	select {
	case <-r.done:
	case <-ctx.Done():
	}
	r.kill()
}

func (r *Runner) run(ctx context.Context) {
	for {
		e, o, ok, due := r.next()
		if ok && ctx.Err() == nil {
			r.once(ctx, &o, &e)
			continue
		}
		select {
		case <-r.ends:
			return
		default:
		}
		select {
		case <-r.wake:
		case <-due:
		case <-r.ends:
		}
	}
}

// next takes an event from the queue, and says what was left out when there is room again. Where there is
// none, due says when to look again; nil: only when one has come.
func (r *Runner) next() (e client.StateChange, o Options, ok bool, due <-chan time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if r.ended {
		now = r.held.due
	}
	r.queue = append(r.queue, r.held.take(now)...)
	if len(r.queue) == 0 {
		if r.held.events.Len() > 0 {
			due = time.After(r.held.due.Sub(now))
		}
		return e, o, false, due
	}
	e, r.queue = r.queue[0], r.queue[1:]
	if len(r.out) > 0 && len(r.queue) < queueMax/2 {
		var kinds []string
		for _, kind := range slices.Sorted(maps.Keys(r.out)) {
			kinds = append(kinds, fmt.Sprintf("%d %s", r.out[kind], kind))
		}
		clear(r.out)
		r.log.Warn("the hook is too slow; it was not run for some events", "left_out", strings.Join(kinds, ", "))
	}
	return e, r.options, true, nil
}

// once runs the program, and tells a failure.
func (r *Runner) once(ctx context.Context, o *Options, e *client.StateChange) {
	if len(o.Command) == 0 {
		return // a reload has ended it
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
	cmd.Dir, cmd.Env = "/", environment(os.Environ())
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(append(text, '\n')), &output, &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.WaitDelay = pipeWait
	if err := cmd.Start(); err != nil {
		return err
	}
	pid := cmd.Process.Pid
	// The server is spared when memory is short; what people run at it is not.
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte("0"), 0) // it may have ended, or have a higher one
	ended := make(chan struct{})
	go func() { // ends with the program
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
	// The program is not reaped yet, so that the number of its group is nobody else's.
	_ = unix.Kill(-pid, unix.SIGKILL)
	err = cmd.Wait()
	switch {
	case killed != nil:
		err = killed
	case errors.Is(err, exec.ErrWaitDelay): // something that left its group has the output still
		err = nil
	}
	if line := output.line(); err != nil && line != "" {
		err = fmt.Errorf("%w: %s", err, line)
	}
	return err
}

// environment is the server's, without what systemd tells the server alone.
func environment(all []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(v string) bool {
		return strings.HasPrefix(v, "NOTIFY_SOCKET=") || strings.HasPrefix(v, "LISTEN_") || strings.HasPrefix(v, "WATCHDOG_")
	})
}

// tail keeps the end of what is written.
type tail struct{ b []byte }

func (t *tail) Write(p []byte) (int, error) {
	t.b = append(t.b, p[max(0, len(p)-outputMax):]...)
	t.b = t.b[max(0, len(t.b)-outputMax):]
	return len(p), nil
}

// line is the last line that says something.
func (t *tail) line() string {
	lines := strings.Split(strings.TrimSpace(string(t.b)), "\n")
	return strings.TrimSpace(lines[len(lines)-1])
}
