package bubble

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"
	"time"
)

var (
	length    = flag.Duration("length", 0, "TestFleet plays each profile for so long; 0: see -fleets")
	shortenIt = flag.Bool("shorten", true, "look which actions a failing plan needs, for 2 minutes")
	fleets    = flag.Int("fleets", 0, "how many plans of each profile TestFleet plays; 0: a few, or as many as -length allows")
	script    = flag.String("script", "", "a file with the only plan that TestFleetScripts plays")
	keepOn    = flag.Bool("keep-going", false, "TestFleet goes on after a failure")
	allPairs  = flag.Bool("pairs", false, "the profile pairs plays until each command has met each fault, and fails otherwise")
	saveTo    = flag.String("save", "", "TestFleet leaves each plan that fails in this directory")
	showMeet  = flag.Bool("meetings", false, "TestFleet prints how often each command has met each fault")
)

// coverSeeds is the most plans in which each fault of the profile `writers` must strike.
const coverSeeds = 250

// TestFleet plays random plans of each profile.
func TestFleet(t *testing.T) {
	met, first := newMeetings(), seedOf()
	for _, pr := range profiles {
		t.Run(pr.name, func(t *testing.T) {
			first, closing := first, *allPairs && pr.name == "pairs"
			if closing { // from the start of a round in which the faults come first
				first += 2*pairSeeds() - first%(2*pairSeeds())
			}
			covering := pr.name == "writers" && *length == 0 && *fleets == 0 && *oneSeed == 0 && !testing.Short()
			began, seed, played := time.Now(), first, 0
			for ; (pr.goesOn(int(seed-first), began) || covering && played < coverSeeds && len(met.tally.missing()) > 0) && (*keepOn || !t.Failed()); seed++ {
				if _, gaps := met.gapsOf(seed); closing && len(gaps) == 0 {
					continue
				}
				played++
				pr.playSeed(t, seed, met)
				if fault, gaps := met.gapsOf(seed); pr.name == "pairs" && len(gaps) > 0 {
					t.Logf("after seed %d, %s has not met %v; later seeds try again", seed, fault, gaps)
				}
			}
			t.Logf("played %d seeds from %d", played, first)
			if pr.name == "writers" {
				met.tally.check(t, covering && !t.Failed())
			}
			if closing && (*keepOn || !t.Failed()) {
				met.wantNoGaps(t)
			}
		})
	}
	if *showMeet {
		fmt.Print(met)
	}
}

// playSeed plays the plan of one seed, and shrinks it if it fails.
func (pr *profile) playSeed(t *testing.T, seed uint64, met *meetings) {
	p := pr.draw(seed)
	file := fmt.Sprintf("%s-%d.plan", pr.name, seed)
	remove := savePlan(t, file+".playing", p) // beforehand, because a panic ends the process
	ok := t.Run(fmt.Sprint(seed), func(t *testing.T) { playWatched(t, p, met) })
	remove()
	if ok {
		return
	}
	savePlan(t, file, p)
	if *shortenIt {
		p = shrink(t, p)
		savePlan(t, file, p)
		t.Logf("seed %d needs no more than this script; keep it in testdata, or play it with -run TestFleetScripts -script FILE:\n%v", seed, p)
	}
}

// savePlan writes a plan to the directory of -save, if there is one.
func savePlan(t *testing.T, file string, p *plan) (remove func()) {
	if *saveTo == "" {
		return func() {}
	}
	path := filepath.Join(*saveTo, file)
	if err := errors.Join(os.MkdirAll(*saveTo, 0o755), os.WriteFile(path, []byte(p.String()), 0o644)); err != nil {
		t.Fatal(err)
	}
	return func() {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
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

// TestFleetScripts plays the plans that once found a fault, or that few seeds draw. The first comment of each says which.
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
