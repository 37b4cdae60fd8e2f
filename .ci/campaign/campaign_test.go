package main

import (
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const sampleTests = `package p

import (
	"os"
	"testing"
)

// A comment.
func TestFile(t *testing.T) {
	if text, _ := os.ReadFile("testdata/input"); string(text) != "good" {
		t.Fail()
	}
}

func TestSkips(t *testing.T) { t.Run("only", func(t *testing.T) { t.Skip() }) }

func TestSeed(t *testing.T) {
	if os.Getenv("BLOCKREPL_SEED") != "" {
		t.Fail()
	}
}
`

// sample returns a runner in a repository that has the package p.
func sample(t *testing.T) *runner {
	t.Helper()
	r, err := newRunner(t.TempDir(), "test", io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.close)
	if _, err := output(r.root, "git", "init"); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"go.mod": "module m\ngo 1.27\n", ".gitignore": "bin", failedSeeds: "", "p/p_test.go": sampleTests, "p/testdata/input": "good"} {
		write(t, r, name, text)
	}
	return r
}

func write(t *testing.T, r *runner, name, text string) {
	t.Helper()
	name = filepath.Join(r.root, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o644)); err != nil {
		t.Fatal(err)
	}
	r.compiled.Clear()
}

func TestResultIsReusedUntilAnInputChanges(t *testing.T) {
	r := sample(t)
	t.Setenv("BLOCKREPL_SEED", "the caller's, which the gate must ignore")
	for _, c := range []struct {
		change, file, text string
		want               verdict
		reused             bool
	}{
		{"the first run", "README", "", passed, false},
		{"an unrelated file", "README", "words", passed, true},
		{"a comment", "p/p_test.go", strings.Replace(sampleTests, "A comment", "Other words", 1), passed, true},
		{"the code", "p/p_test.go", sampleTests + "func TestMore(*testing.T) {}", passed, false},
		{"a file of a child process", "scripts/new", "", passed, false},
		{"a file that the test opens", "p/testdata/input", "evil", failed, false},
		{"nothing, after a failure", "README", "words", failed, false},
		{"a syntax error", "p/p_test.go", "package", failed, false},
	} {
		write(t, r, c.file, c.text)
		got := r.gate(t.Context(), []step{{name: "p", pkg: "p", reads: []string{"scripts"}}})[0]
		if got.verdict != c.want || got.reused != c.reused {
			t.Errorf("%s: got %v, reused %v (%s); want %v, reused %v", c.change, got.verdict, got.reused, got.note, c.want, c.reused)
		}
	}
}

func TestWhatHasNotRunNeverPasses(t *testing.T) {
	r := sample(t)
	good := step{name: "p/good", pkg: "p"}
	other := step{name: "p/other", pkg: "p"}
	for _, s := range []step{other.only("TestFile", "TestRenamed"), {name: other.name, pkg: "p", tests: "TestSkips"}, {name: other.name, pkg: "p", tests: "TestSkips/renamed"}} {
		if got := r.gate(t.Context(), []step{good, s}); verdictOf(got) != notRun {
			t.Errorf("%s: got %s", s.tests, line("p", got))
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if got := r.gate(ctx, []step{good}); verdictOf(got) != notRun {
		t.Errorf("interrupted: got %s", line("p", got))
	}
	for log, want := range map[string]verdict{
		"\x16--- PASS: TestA" + cutOffMark + "\n\x16--- FAIL: TestB": notRun,
		"\x16--- FAIL: TestA/history" + cutOffMark:                   failed,
	} {
		if got := judge(good, log, ctx.Err(), true).verdict; got != want {
			t.Errorf("%q: got %v, want %v", log, got, want)
		}
	}
}

func TestStepWithDeadlinesRunsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &runner{lanes: 2, out: io.Discard}
		var running atomic.Int32
		var got []int
		for _, res := range r.each(t.Context(), []step{{}, {}, {}, {load: alone}, {}, {}}, func(step) result {
			running.Add(1)
			defer running.Add(-1)
			time.Sleep(time.Second)
			defer time.Sleep(time.Second)
			return result{Passed: int(running.Load())}
		}) {
			got = append(got, res.Passed)
		}
		if want := []int{2, 2, 1, 1, 2, 2}; !slices.Equal(got, want) {
			t.Errorf("steps at the same time: got %v, want %v", got, want)
		}
	})
}

func TestSimulatorsRunOnlyBesideStepsInRealTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &runner{lanes: 2, out: io.Discard}
		began := time.Now()
		got := map[load][]int{}
		steps := []step{{load: simulating}, {load: alone}, {load: waiting}, {}, {load: waiting}, {}, {load: alone}}
		for _, res := range r.schedule(t.Context(), steps, func(s step) result {
			defer time.Sleep(time.Second)
			return result{step: s, Took: time.Since(began)}
		}) {
			got[res.load] = append(got[res.load], int(res.Took.Seconds()))
		}
		want := map[load][]int{computing: {0, 0}, simulating: {1}, waiting: {1, 1}, alone: {2, 3}}
		if !maps.EqualFunc(got, want, slices.Equal) {
			t.Errorf("the seconds at which the steps begin: got %v, want %v", got, want)
		}
	})
}

func TestFailureOfTheSearchFailsTheGate(t *testing.T) {
	r := sample(t)
	search := step{name: "p", pkg: "p"}.inShards(2)
	found, err := r.search(t.Context(), search, 0)
	if err != nil || count(found, failed) != 2 {
		t.Fatalf("got %s, %v; want one shard with a failed test, and one in which no test has run", line("p", found), err)
	}
	saved, err := savedSteps(r.root, search)
	if err != nil || len(saved) != 1 || saved[0].seed != found[0].seed {
		t.Fatalf("got %+v, %v; want one step with the seed %d", saved, err, found[0].seed)
	}
	if got := r.gate(t.Context(), saved); got[0].verdict != failed || got[0].Passed != 0 {
		t.Errorf("got %s, want only the failed test", line("saved", got))
	}
}

func TestOnlyPlansThatHaveFailedAreSaved(t *testing.T) {
	for _, c := range []struct {
		left        string
		ended, want verdict
	}{
		{"a.plan", failed, failed},
		{"a.plan", notRun, failed},
		{"a.plan.playing", failed, failed},
		{"a.plan.playing", notRun, notRun},
	} {
		r := sample(t)
		write(t, r, workDir+"/test/p.plans/"+c.left, "calm")
		res := result{step: step{name: "p", pkg: "p"}, verdict: c.ended}
		if err := r.save(&res); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(r.root + "/p/testdata/a.plan"); res.verdict != c.want || (err == nil) != (c.want == failed) {
			t.Errorf("%+v: got %v, and for the saved plan %v", c, res.verdict, err)
		}
	}
}

func TestSearchResumesWithTheStepThatHasWaitedLongest(t *testing.T) {
	r := sample(t)
	steps := []step{{name: "quick", command: []string{"true"}}, {name: "endless", command: []string{"sleep", "600"}, load: alone}, {name: "last", command: []string{"true"}}}
	if _, err := r.search(t.Context(), steps[:1], 0); err != nil {
		t.Fatal(err)
	}
	results, err := r.search(t.Context(), steps, time.Second)
	if err != nil || count(results, notRun) != 3 {
		t.Fatalf("got %s, %v; want the endless step to take all the time", line("", results), err)
	}
	last, err := readTurns(filepath.Join(r.dir, "turns.json"))
	if got, want := partsOf(last.order(steps)), []string{"last", "quick", "endless"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func TestStepsCoverTheRepository(t *testing.T) {
	t.Chdir("../..")
	packages, err := testedPackages(".")
	if err != nil {
		t.Fatal(err)
	}
	search := searchSteps(packages)
	for _, pkg := range packages {
		if !slices.ContainsFunc(search, func(s step) bool { return s.pkg == pkg && s.tests == "" && s.build != racing }) {
			t.Errorf("no step of the search runs the tests of %s", pkg)
		}
	}
	gate := gateSteps(packages)
	for _, pkg := range packages {
		if !slices.ContainsFunc(gate, func(s step) bool { return s.pkg == pkg && s.tests == "" && s.build != racingInRealTime }) {
			t.Errorf("no step of the gate runs the tests of %s", pkg)
		}
	}
	for _, mode := range []string{"gate", "search"} {
		steps, err := stepsOf(mode)
		if err != nil {
			t.Fatal(err)
		}
		seen := map[string]bool{}
		for _, s := range steps {
			if seen[s.fileName()] || s.pkg != "" && !slices.Contains(packages, s.pkg) {
				t.Errorf("the step %s of the %s shares its files with another step, or its package has no tests", s.name, mode)
			}
			seen[s.fileName()] = true
		}
	}
}
