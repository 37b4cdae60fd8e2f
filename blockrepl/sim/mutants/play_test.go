package mutants

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
)

const (
	// testTime bounds one run of a test, and testTries how often it is run: a race is not
	// lost each time.
	testTime  = 2 * time.Minute
	testTries = 6
	// schedulesTime bounds a run of random schedules, on a machine that does much besides.
	schedulesTime = 20 * time.Minute
)

// programs are the tests of the packages that find broken rules, built when they are first
// needed.
type programs struct {
	dir, overlay string
	mu           sync.Mutex
	built        map[string]func() (string, error) // by package
}

func (ps *programs) build(pkg string) (string, error) {
	ps.mu.Lock()
	b := ps.built[pkg]
	if b == nil {
		b = sync.OnceValues(func() (string, error) {
			path := filepath.Join(ps.dir, strings.ReplaceAll(pkg, "/", "."))
			cmd := exec.Command("go", "test", "-c", "-vet=off", "-overlay", ps.overlay, "-o", path, "./"+pkg)
			cmd.Dir = repository
			if out, err := cmd.CombinedOutput(); err != nil {
				return "", fmt.Errorf("build the tests of %s: %w\n%s", pkg, err, out)
			}
			return path, nil
		})
		ps.built[pkg] = b
	}
	ps.mu.Unlock()
	return b()
}

// find breaks the rule and returns the message of the test or schedule that detects it.
func (ps *programs) find(ctx context.Context, m *mutation) (string, error) {
	f := m.found
	if f.test != "" {
		pkg, test, err := testOf(f.test)
		if err != nil {
			return "", err
		}
		for try := range testTries {
			args := []string{"-test.run", exactly(test), "-test.v"}
			if filepath.Clean(pkg) == bubble(0).in {
				args = append(args, "-shorten=false", "-fresh") // or each try would play the same seeds
			}
			said, _, err := ps.run(ctx, pkg, environment(m.rule, try), testTime, args...)
			if said != "" || err != nil {
				return fmt.Sprintf("%s, try %d: %s", f.test, try+1, said), err
			}
		}
		return "", fmt.Errorf("%s passes", f.test)
	}
	schedules := func(from uint64, n int) (string, error) {
		args := []string{"-test.run", exactly("TestFleet/writers"), fmt.Sprint("-seed=", from), fmt.Sprint("-fleets=", n)}
		if f.in == model(0).in { // -prompt keeps the schedules of the saved seeds
			args = []string{"-test.run", exactly("TestSchedules"), fmt.Sprint("-from=", from), fmt.Sprint("-schedules=", n), "-prompt"}
		}
		said, _, err := ps.run(ctx, f.in, environment(m.rule, 0), schedulesTime, append(args, "-shorten=false")...)
		return said, err
	}
	if f.seed != 0 {
		said, err := schedules(f.seed, 1)
		if said != "" || err != nil {
			return fmt.Sprintf("seed %d: %s", f.seed, said), err
		}
	}
	said, err := schedules(1, f.schedules)
	if said == "" && err == nil {
		err = fmt.Errorf("survives %d schedules of %s", f.schedules, f.in)
	}
	return said, err
}

var (
	// line matches a test's log or failure message.
	line = regexp.MustCompile(`(?m)^\s*\S+_test\.go:\d+: (?:seed \d+:\n)?(.*)`)
	// before is logged before anything can fail.
	before = regexp.MustCompile(`^((first )?seed \d+$|time=)`)
	// failedSeed is the part of a test that played one schedule.
	failedSeed = regexp.MustCompile(`--- FAIL: (?:TestSchedules|TestFleet/writers)/(\d+)`)
)

// environment breaks a rule, unless that is "". Each try after the first gives the random tests other seeds.
func environment(rule string, try int) []string {
	env := append(os.Environ(), variable+"="+rule, "GOGC=400", "RAPID_NOFAILFILE=true")
	if try > 0 {
		env = append(env, fmt.Sprintf("%s=%s+%d", seeds.Variable, os.Getenv(seeds.Variable), try))
	}
	return env
}

// run runs a test, and returns its failure message, or "" if it passed, and its processor time. A test that does not
// run or does not finish detects nothing.
func (ps *programs) run(ctx context.Context, pkg string, env []string, most time.Duration, args ...string) (said string, cpu time.Duration, err error) {
	path, err := ps.build(pkg)
	if err != nil {
		return "", 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Dir, cmd.Env = filepath.Join(repository, pkg), env
	out, err := cmd.CombinedOutput()
	switch {
	case cmd.ProcessState == nil:
		return "", 0, err
	case ctx.Err() != nil:
		err = fmt.Errorf("%q does not end within %v, or the time for all of them is up", args, most)
	case bytes.Contains(out, []byte("does not end; repeat with")): // the fleet's own limit, which the machine's load can reach
		err = fmt.Errorf("%q does not end", args)
	case bytes.Contains(out, []byte("no tests to run")):
		err = fmt.Errorf("there is no such test: %q", args)
	case err != nil:
		said, err = complaint(out)
	}
	return said, cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), err
}

// complaint returns the first message in the output of a test that has failed.
func complaint(out []byte) (string, error) {
	switch {
	case bytes.Contains(out, []byte("--- FAIL: ")):
		seed := ""
		if s := failedSeed.FindSubmatch(out); s != nil {
			seed = string(s[1]) + ": "
		}
		for _, s := range line.FindAllSubmatch(out, -1) {
			if !before.Match(s[1]) {
				return seed + strings.TrimSpace(string(s[1])), nil
			}
		}
		return "it fails", nil
	case bytes.Contains(out, []byte("panic: ")):
		return "it panics", nil
	}
	return "", fmt.Errorf("the test ends with an error, but reports no failure: %s", out)
}

// exactly is the pattern that matches one test, or one part of a test.
func exactly(test string) string {
	parts := strings.Split(test, "/")
	for i, p := range parts {
		parts[i] = "^" + regexp.QuoteMeta(p) + "$"
	}
	return strings.Join(parts, "/")
}

// packages are those that have a test of each name.
var packages = sync.OnceValues(func() (map[string][]string, error) {
	declared := regexp.MustCompile(`(?m)^func (Test\w+)\(t \*testing\.T\)`)
	found := map[string][]string{}
	err := filepath.WalkDir(repository, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && path == filepath.Join(repository, "bin") { // `make kube` unpacks the source of the last release there
			return fs.SkipDir
		}
		if err != nil || d.IsDir() || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		dir, err := filepath.Rel(repository, filepath.Dir(path))
		if err != nil {
			return err
		}
		text, err := os.ReadFile(path)
		for _, m := range declared.FindAllSubmatch(text, -1) {
			found[string(m[1])] = append(found[string(m[1])], dir)
		}
		return err
	})
	return found, err
})

// testOf returns the package and name of a finder's test.
func testOf(finder string) (pkg, test string, err error) {
	found, err := packages()
	if err != nil {
		return "", "", err
	}
	base, test, ok := strings.Cut(finder, ".")
	if !ok {
		base, test = "", finder
	}
	name, _, _ := strings.Cut(test, "/")
	in := slices.Clone(found[name])
	in = slices.DeleteFunc(in, func(dir string) bool { return base != "" && filepath.Base(dir) != base })
	if len(in) != 1 {
		return "", "", fmt.Errorf("%s, which must find it, is in %d packages %q: name a test that is there, or write replica.TestScripts for the one of package replica", finder, len(in), in)
	}
	return in[0], test, nil
}
