package bubble

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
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
			first, closing := first, *allPairs && pr.name == "pairs"
			if closing { // from the start of a round in which the faults come first
				first += 2*pairSeeds() - first%(2*pairSeeds())
			}
			began, seed, played := time.Now(), first, 0
			for ; pr.goesOn(int(seed-first), began) && (*keepOn || !t.Failed()); seed++ {
				if _, gaps := met.gapsOf(seed); closing && len(gaps) == 0 {
					continue
				}
				p := pr.draw(seed)
				played++
				if !t.Run(fmt.Sprint(seed), func(t *testing.T) { playWatched(t, p, met) }) && *shortenIt {
					t.Logf("seed %d needs no more than this script; keep it in testdata, or play it with -run TestFleetScripts -script FILE:\n%v", seed, shrink(t, p))
				}
				if fault, gaps := met.gapsOf(seed); pr.name == "pairs" && len(gaps) > 0 {
					t.Logf("after seed %d, %s has not met %v", seed, fault, gaps)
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
		return played < pairRounds*int(pairSeeds())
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
