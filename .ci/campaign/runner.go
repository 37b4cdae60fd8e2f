package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	workDir = "bin/campaign"
	// defaultLimit is the time after which a step counts as hung, and fails.
	defaultLimit = 30 * time.Minute
	// stopGrace is the time in which a step's command can clean up after SIGTERM, before its process group is killed.
	stopGrace = 10 * time.Second
)

// runner compiles and runs steps.
type runner struct {
	root  string // the repository, as an absolute path
	mode  string
	dir   string // for the mode's logs and state
	out   io.Writer
	lanes int      // how many steps run side by side
	lock  *os.File // keeps a second campaign out, which would break the deadlines of this one
	began time.Time
	host  string // see describeHost

	// compiling allows one go command for each build, because two would both compile the packages that they share.
	compiling       [builds]sync.Mutex
	compiled        sync.Map // the paths of the binaries that are up to date
	realTimeOverlay func() (string, error)
}

func newRunner(root, mode string, out io.Writer) (*runner, error) {
	root, err := filepath.Abs(root)
	if err == nil {
		root, err = filepath.EvalSymlinks(root)
	}
	if err != nil {
		return nil, err
	}
	r := &runner{root: root, mode: mode, dir: filepath.Join(root, workDir, mode), out: out, lanes: runtime.NumCPU(), began: time.Now()}
	r.host = describeHost(root)
	r.realTimeOverlay = sync.OnceValues(r.writeRealTimeOverlay)
	if err := os.MkdirAll(r.dir, 0o755); err != nil {
		return nil, err
	}
	if r.lock, err = os.Create(filepath.Join(root, workDir, "lock")); err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(r.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		r.close()
		return nil, fmt.Errorf("another gate or search is running in %s: %w", root, err)
	}
	return r, nil
}

func (r *runner) close() { r.lock.Close() }

// file returns the path of one of the step's files, such as ".log".
func (r *runner) file(s step, suffix string) string { return filepath.Join(r.dir, s.fileName()+suffix) }

// each calls do for the steps in their order, with one step on each processor. A step that runs alone takes all processors.
func (r *runner) each(ctx context.Context, steps []step, do func(step) result) []result {
	results := make([]result, len(steps))
	lanes := make(chan struct{}, r.lanes)
	var running sync.WaitGroup
	for i, s := range steps {
		if s.load == alone {
			running.Wait()
		}
		lanes <- struct{}{}
		running.Go(func() {
			defer func() { <-lanes }()
			results[i] = result{step: s}
			if ctx.Err() == nil {
				results[i] = do(s)
				fmt.Fprintf(r.out, "%8v  %s\n", time.Since(r.began).Round(time.Second), line(s.name, results[i:i+1]))
			}
		})
		if s.load == alone {
			running.Wait()
		}
	}
	running.Wait()
	return results
}

// play compiles and runs a step, and judges it. A step that ctx cuts off has not run, unless a test had already failed.
func (r *runner) play(ctx context.Context, s step) result {
	if err := os.RemoveAll(r.file(s, ".plans")); err != nil {
		return unable(ctx, s, err)
	}
	cmd, err := r.commandLine(ctx, s)
	if err != nil {
		return unable(ctx, s, err)
	}
	log, err := os.Create(r.file(s, ".log"))
	if err != nil {
		return unable(ctx, s, err)
	}
	defer log.Close()
	began := time.Now()
	exit := r.execute(ctx, s, cmd, log)
	text, err := os.ReadFile(log.Name())
	if err != nil {
		return unable(ctx, s, err)
	}
	res := judge(s, string(text), exit, ctx.Err() != nil)
	res.Took = time.Since(began)
	if res.verdict == failed {
		// The log gets a name of its own, because a flaky test would pass next time, and overwrite the evidence.
		kept := r.file(s, began.Format(".failed-20060102-150405.log"))
		if err := os.Rename(log.Name(), kept); err != nil {
			kept = log.Name()
		}
		res.note = "see " + strings.TrimPrefix(kept, r.root+"/")
	}
	return res
}

// unable returns the result of a step that could not begin, such as one that does not compile.
func unable(ctx context.Context, s step, err error) result {
	if ctx.Err() != nil {
		return result{step: s}
	}
	return result{step: s, verdict: failed, note: err.Error()}
}

// commandLine compiles what the step needs, and returns the step's program and arguments.
func (r *runner) commandLine(ctx context.Context, s step) ([]string, error) {
	if _, err := r.binaries(ctx, s); err != nil || s.pkg == "" {
		return s.command, err
	}
	binary := []string{"env", "-C", s.pkg, r.testBinary(s)}
	if s.shards > 0 {
		list := r.command(ctx, append(binary, "-test.list=^(Test|Fuzz|Example)"))
		list.Env = append(list.Env, r.variables(s)...)
		names, err := list.Output()
		if err != nil {
			return nil, fmt.Errorf("list the tests of %s: %w", s.pkg, err)
		}
		var own []string
		for i, name := range strings.Fields(string(names)) {
			if i%s.shards == s.shard {
				own = append(own, name)
			}
		}
		s.tests = exactly(own)
	}
	if s.load == simulating {
		binary = append([]string{"chrt", "--idle", "0"}, binary...)
	}
	args := slices.Concat(s.command, binary, []string{"-test.v=test2json", "-test.run=" + s.tests, "-test.paniconexit0",
		fmt.Sprint("-test.timeout=", cmp.Or(s.limit, defaultLimit)), "-test.testlogfile=" + r.file(s, ".opened")})
	expand := strings.NewReplacer("$SEED", fmt.Sprint(s.seed), "$PLANS", r.file(s, ".plans"))
	for arg := range strings.FieldsSeq(s.args) {
		args = append(args, expand.Replace(arg))
	}
	return args, nil
}

// variables returns what the step adds to the environment. With CI, a test that lacks a program fails instead of skipping.
func (r *runner) variables(s step) []string {
	env := []string{"CI=true", "GORACE=atexit_sleep_ms=0", "RAPID_NOFAILFILE=true", fmt.Sprint("RAPID_SEED=", max(s.seed, 1))}
	if s.seed != 0 {
		env = append(env, fmt.Sprint("BLOCKREPL_SEED=", s.seed))
	}
	if s.program { // Real servers collect their garbage as they do in production.
		env = append(env, "GOGC=", "BLOCKREPL_PROGRAM="+r.program(), "BLOCKREPL_TEST_PROGRAM="+r.program())
	}
	return append(env, s.env...)
}

// execute runs the step's command to its end.
func (r *runner) execute(ctx context.Context, s step, args []string, log *os.File) error {
	var loops sync.WaitGroup
	defer loops.Wait()
	// The added minute lets a test binary reach its own limit first, at which it prints its goroutines.
	ctx, cancel := context.WithTimeoutCause(ctx, cmp.Or(s.limit, defaultLimit)+time.Minute, errors.New("the step hangs"))
	defer cancel()
	for i := 0; s.busy && i < 2; i++ {
		loops.Go(func() {
			for ctx.Err() == nil {
			}
		})
	}
	fmt.Fprintf(log, "%s '%s'\n", strings.Join(r.variables(s), " "), strings.Join(args, "' '"))
	cmd := r.command(ctx, args)
	cmd.Env = append(cmd.Env, r.variables(s)...)
	cmd.Stdout, cmd.Stderr = log, log
	terminate := cmd.Cancel
	cmd.Cancel = func() error {
		fmt.Fprintf(log, "%s%v\n", cutOffMark, context.Cause(ctx))
		return terminate()
	}
	err := cmd.Run()
	if cmd.Process != nil {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // This fails if no child is left, which is the usual case.
	}
	if err != nil {
		fmt.Fprintln(log, err)
	}
	return err
}

// command returns a command that runs in the repository's root, and whose process group gets SIGTERM when ctx ends. The caller's
// variables for tests and for make are dropped, because they could leave tests out.
func (r *runner) command(ctx context.Context, args []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = r.root
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "BLOCKREPL_") || strings.HasPrefix(v, "RAPID_") || strings.HasPrefix(v, "MAKEFLAGS=")
	})
	cmd.Env = append(cmd.Env, "CGO_ENABLED=0", "GOGC=400") // GOGC trades memory for time in the compiler and the simulators
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = stopGrace
	return cmd
}

// output runs a short command in dir, and returns what it prints.
func output(dir string, args ...string) (string, error) {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = dir
	var complaint strings.Builder
	cmd.Stderr = &complaint
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, &complaint)
	}
	return strings.TrimSpace(string(out)), nil
}
