package bubble

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"
)

var (
	fleets   = flag.Int("fleets", 0, "how many plans of each profile TestFleet plays; 0: a few, or as many as -length allows")
	script   = flag.String("script", "", "a file with the only plan that TestFleetScripts plays")
	keepOn   = flag.Bool("keep-going", false, "TestFleet goes on after a failure")
	allPairs = flag.Bool("pairs", false, "the profile pairs plays until each command has met each fault, and fails otherwise")
	showMeet = flag.Bool("meetings", false, "TestFleet prints how often each command has met each fault")
)

// TestFleet plays random plans of each profile.
func TestFleet(t *testing.T) {
	met, first := newMeetings(), seedOf()
	for _, pr := range profiles {
		t.Run(pr.name, func(t *testing.T) {
			began, seed, played, closing := time.Now(), first, 0, *allPairs && pr.name == "pairs"
			for ; pr.goesOn(int(seed-first), began) && (*keepOn || !t.Failed()); seed++ {
				if closing && !met.closesAGap(seed) {
					continue
				}
				p := pr.draw(seed)
				played++
				if !t.Run(fmt.Sprint(seed), func(t *testing.T) { playWatched(t, p, met) }) && *shortenIt {
					t.Logf("seed %d needs no more than this script; keep it in testdata, or play it with -run TestFleetScripts -script FILE:\n%v", seed, shrink(t, p))
				}
			}
			t.Logf("played %d seeds from %d", played, first)
			if closing && (*keepOn || !t.Failed()) {
				met.wantNoGaps(t)
			}
		})
	}
	if *showMeet {
		fmt.Print(met)
	}
}

func (pr *profile) goesOn(played int, began time.Time) bool {
	switch {
	case *allPairs && pr.name == "pairs":
		_, _, round := pairsOf(0)
		return played < pairRounds*int(round)
	case *length > 0:
		return time.Since(began) < *length && (*fleets == 0 || played < *fleets)
	case *fleets > 0:
		return played < *fleets
	case *oneSeed != 0:
		return played < 1
	case testing.Short():
		return played < min(1, pr.quick)
	}
	return played < pr.quick
}

// TestFleetScripts plays the plans that once found a fault. The first comment of each says which.
func TestFleetScripts(t *testing.T) {
	files, _ := filepath.Glob("testdata/*.plan") // the pattern is valid
	if *script != "" {
		files = []string{*script}
	}
	for _, name := range files {
		t.Run(strings.TrimSuffix(filepath.Base(name), ".plan"), func(t *testing.T) {
			text, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			p, err := parsePlan(string(text))
			if err != nil {
				t.Fatal(err)
			}
			playWatched(t, p, newMeetings())
		})
	}
}

// stuckAfter is the real time after which a plan counts as stuck. Virtual time stands still while a goroutine waits
// for a mutex.
const stuckAfter = 4 * time.Minute

func playWatched(t *testing.T, p *plan, met *meetings) {
	stuck := time.AfterFunc(stuckAfter, func() {
		debug.SetTraceback("all")
		panic(fmt.Sprintf("%s does not end; repeat with\n%s -live", t.Name(), replayCommand(t.Name(), p.seed)))
	})
	defer stuck.Stop()
	play(t, p, met)
}

var (
	// failure matches the first complaint of an oracle, and particulars the parts of it that vary with the plan.
	failure     = regexp.MustCompile(`seed \d+:\n\s*(.*)|(panic: .*)`)
	particulars = regexp.MustCompile(`\S*\d\S*|\b[a-j]\b`)
)

// complaint plays a plan in a process of its own, since it may panic, and returns the gist of its failure, or "".
func complaint(ctx context.Context, t *testing.T, p *plan) string {
	name := filepath.Join(t.TempDir(), "candidate.plan")
	if err := os.WriteFile(name, []byte(p.String()), 0o644); err != nil {
		t.Fatal(err)
	}
	out, _ := exec.CommandContext(ctx, os.Args[0], "-test.run=^TestFleetScripts$", "-script="+name).CombinedOutput() // the output tells
	found := failure.FindSubmatch(out)
	if found == nil {
		return ""
	}
	words := strings.Fields(particulars.ReplaceAllString(string(found[1])+string(found[2]), ""))
	return strings.Join(words[:min(len(words), 5)], " ")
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
	for _, simplify := range []func(*setup){func(s *setup) { s.archive = false }, func(s *setup) { s.balance = false }, func(s *setup) { s.doors = 0 }, func(s *setup) { s.drives = 0 }} {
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
