package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// verdict is the outcome of a step or a part. The zero value is notRun, so that nothing passes by omission.
type verdict int

const (
	notRun verdict = iota
	passed
	failed
	// empty is the verdict of a package that has no test in real time, in the build that runs only such tests.
	empty
)

func (v verdict) String() string { return [...]string{"NOT RUN", "passed", "FAILED", "no tests"}[v] }

// result is the outcome of a step. Its exported fields are stored.
type result struct {
	step
	verdict  verdict
	note     string
	reused   bool     // the result is that of an earlier run with the same inputs
	failures []string // the top-level tests that have failed

	Took    time.Duration
	Passed  int      // subtests, and tests that have none
	Skipped []string // tests and subtests
}

// cutOffMark stands in a log at the point where the step was told to stop.
const cutOffMark = "\ncampaign: cut off: "

// outcomeLine matches the end of a test or subtest. With -test.v=test2json such a line is printed at once, and begins with a
// control character, so the output of a nested test binary does not match.
var outcomeLine = regexp.MustCompile(`\x16 *--- (PASS|FAIL|SKIP): (\S+)`)

// judge derives a step's result from its log and its exit. interrupted says that the whole run was ending meanwhile.
func judge(s step, log string, exit error, interrupted bool) result {
	res := result{step: s}
	log, _, _ = strings.Cut(log, cutOffMark) // Later failures come from the stop itself.
	var passes []string
	hasSubtests := map[string]bool{}
	for _, m := range outcomeLine.FindAllStringSubmatch(log, -1) {
		outcome, test := m[1], m[2]
		top, _, _ := strings.Cut(test, "/")
		hasSubtests[path.Dir(test)] = true
		switch {
		case outcome == "SKIP":
			res.Skipped = append(res.Skipped, test)
		case outcome == "FAIL" && !slices.Contains(res.failures, top):
			res.failures = append(res.failures, top)
		case outcome == "PASS" && !hasSubtests[test]: // Go calls a test passed even if all its subtests are skipped.
			passes = append(passes, test)
		}
	}
	res.Passed = len(passes)
	missing := slices.DeleteFunc(slices.Clone(s.required), func(prefix string) bool {
		begins := func(test string) bool { return strings.HasPrefix(test, prefix) }
		return slices.ContainsFunc(passes, begins)
	})
	switch {
	case exit != nil && interrupted && len(res.failures) == 0:
		return result{step: s, note: "cut off"}
	case exit != nil:
		res.verdict = failed
	case len(missing) > 0:
		res.note = "no test has run whose name begins with " + strings.Join(missing, " or ")
	case strings.Contains(log, "\ntesting: warning: no tests to run"): // also if only the parent of a wanted subtest has run
		res.note = "no test matches " + s.tests
	default:
		res.succeed()
	}
	return res
}

// succeed sets the verdict of a step that has exited with 0.
func (res *result) succeed() {
	switch {
	case res.Passed > 0 || res.pkg == "":
		res.verdict = passed
	case res.build == racingInRealTime:
		res.verdict = empty
	default:
		res.note = "no test has run"
	}
}

func count(results []result, v verdict) (n int) {
	for _, res := range results {
		if res.verdict == v {
			n++
		}
	}
	return n
}

// verdictOf sums up several steps.
func verdictOf(results []result) verdict {
	for _, v := range []verdict{failed, notRun, passed} {
		if count(results, v) > 0 {
			return v
		}
	}
	return empty
}

// line describes the results of a part, or of one step.
func line(name string, results []result) string {
	var took time.Duration
	var tests, skipped, reused int
	var facts, notes []string
	for _, res := range results {
		took += res.Took
		tests += res.Passed
		skipped += len(res.Skipped)
		if res.reused {
			reused++
		}
		if res.note != "" {
			notes = append(notes, fmt.Sprintf("\n    %s: %s", strings.Join(append([]string{res.name}, res.failures...), " "), res.note))
		}
	}
	if tests+skipped > 0 {
		facts = append(facts, fmt.Sprintf("tests: %d passed, %d skipped", tests, skipped))
	}
	if missing := count(results, notRun); missing > 0 {
		facts = append(facts, fmt.Sprintf("steps: %d of %d have run", len(results)-missing, len(results)))
	}
	if reused > 0 {
		facts = append(facts, fmt.Sprintf("results reused: %d of %d", reused, len(results)))
	}
	return fmt.Sprintf("%-10s %-8v %5.0f s  %s%s", name, verdictOf(results), took.Seconds(), strings.Join(facts, "; "), strings.Join(notes, ""))
}

// heading names what is tested, and on which kernels.
func (r *runner) heading(chosen []string) string {
	commit, _ := output(r.root, "git", "describe", "--always", "--dirty") // A repository without a commit has no name.
	what := "The " + r.mode
	if len(chosen) > 0 {
		what = "Only " + strings.Join(chosen, ", ") + " of the " + r.mode
	}
	return fmt.Sprintf("%s on %s\nKernels: %s\n", what, cmp.Or(commit, "no commit"), strings.Join(kernelVersions(r.root), ", "))
}

// report prints a line for each part, and keeps these lines and the names of the skipped tests in files.
func (r *runner) report(heading string, results []result) error {
	text := heading
	for _, part := range partsOf(results) {
		text += line(part, slices.DeleteFunc(slices.Clone(results), func(res result) bool { return res.part() != part })) + "\n"
	}
	text += fmt.Sprintf("Steps after %v: %d passed, %d failed, %d not run. %s/%s/skipped.txt lists the skipped tests.\n",
		time.Since(r.began).Round(time.Second), count(results, passed), count(results, failed), count(results, notRun), workDir, r.mode)
	var skipped []byte
	for _, res := range results {
		for _, test := range res.Skipped {
			skipped = fmt.Appendln(skipped, res.name, test)
		}
	}
	fmt.Fprint(r.out, "\n", text)
	return errors.Join(os.WriteFile(filepath.Join(r.dir, "report.txt"), []byte(text), 0o644), os.WriteFile(filepath.Join(r.dir, "skipped.txt"), skipped, 0o644))
}
