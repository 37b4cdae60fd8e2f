package bubble

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

const shortenMax = 2 * time.Minute // of real time

var (
	// failure matches the first complaint of an oracle, and particulars the parts of it that vary with the run.
	failure     = regexp.MustCompile(`seed \d+:\n\s*(.*)|(panic: .*)`)
	particulars = regexp.MustCompile(`\S*\d\S*|\b[a-j]\b`)
)

// complaintOf runs a test in a process of its own, since it may panic, and returns the gist of its failure, or "".
func complaintOf(ctx context.Context, args ...string) string {
	out, _ := exec.CommandContext(ctx, os.Args[0], append(args, "-shorten=false")...).CombinedOutput() // the output tells
	found := failure.FindSubmatch(out)
	if found == nil {
		return ""
	}
	words := strings.Fields(particulars.ReplaceAllString(string(found[1])+string(found[2]), ""))
	return strings.Join(words[:min(len(words), 5)], " ")
}

// complaint is complaintOf for a plan.
func complaint(ctx context.Context, t *testing.T, p *plan) string {
	name := filepath.Join(t.TempDir(), "candidate.plan")
	if err := os.WriteFile(name, []byte(p.String()), 0o644); err != nil {
		t.Fatal(err)
	}
	return complaintOf(ctx, "-test.run=^TestFleetScripts$", "-script="+name)
}

// shrink returns a part of a failing plan that fails in the same way.
func shrink(t *testing.T, p *plan) *plan {
	ctx, cancel := context.WithTimeout(t.Context(), shortenMax)
	defer cancel()
	want := complaint(ctx, t, p)
	return smallest(p, func(less *plan) bool { return want != "" && ctx.Err() == nil && complaint(ctx, t, less) == want })
}

// smallest leaves out ever smaller runs of actions, from the end, and then the extras of the cluster.
func smallest(p *plan, fails func(*plan) bool) *plan {
	for run := max(1, len(p.actions)/3); run > 0; run /= 2 {
		for end := len(p.actions); end > 0; end -= run {
			if less := (&plan{p.setup, slices.Delete(slices.Clone(p.actions), max(0, end-run), end)}); fails(less) {
				p = less
			}
		}
	}
	for _, simplify := range []func(*setup){func(s *setup) { s.archive = false }, func(s *setup) { s.balance = false }, func(s *setup) { s.doors = 0 }, func(s *setup) { s.drives = 0 }, func(s *setup) { s.snapshots = false }} {
		less := *p
		simplify(&less.setup)
		if less.setup != p.setup && fails(&less) {
			p = &less
		}
	}
	return p
}

func TestShrinkingKeepsWhatAFailureNeeds(t *testing.T) {
	p := profiles[0].draw(seedOf())
	p.archive, p.drives = true, 2
	needed := []action{{do: "crash", n: -1}, {do: "rename", n: -1}}
	p.actions = slices.Insert(append(p.actions, needed[1]), 2, needed[0])
	got := smallest(p, func(p *plan) bool {
		return p.drives > 0 && slices.Contains(p.actions, needed[0]) && slices.Contains(p.actions, needed[1])
	})
	if !slices.Equal(got.actions, needed) || got.archive || got.drives == 0 {
		t.Errorf("got %v", got)
	}
}
