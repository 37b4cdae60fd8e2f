package sim

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"
)

var (
	seedFlag   = flag.Uint64("seed", 0, "replay this seed with its whole trace")
	offFlag    = flag.String("off", "", "faults that never strike, by name, separated by commas")
	restless   = flag.Bool("restless", false, "play schedules in which masterships change hands all the time")
	quiescing  = flag.Bool("restful", false, "play schedules in which links report silence, and the volume rests")
	absent     = flag.Bool("absent", false, "play schedules in which the volume is created without a minority of its members")
	detours    = flag.Bool("detours", false, "play schedules with links of unequal speed, in which slaves pass records on")
	prompt     = flag.Bool("prompt", false, "servers apply each record at once, instead of letting writes gather")
	keepCache  = flag.Bool("keep-cache", false, "let a resync compare what the page cache shows after a failed fsync, which breaks rules")
	everyFlag  = flag.Bool("every-seed", false, "TestCoverage goes on with its fixed seeds when all is covered")
	faultsFlag = flag.Duration("faults-for", 0, "how long faults strike; 0: drawn from the seed")
)

// options returns the Options set by flags.
func options() Options {
	opt := Options{Length: *faultsFlag, Restless: *restless, Absent: *absent, Quiescing: *quiescing, Detours: *detours, Prompt: *prompt, KeepCache: *keepCache}
	if *offFlag != "" {
		opt.Off = strings.Split(*offFlag, ",")
	}
	return opt
}

// TestSeed replays one seed: go test ./blockrepl/sim -run TestSeed -seed N -v.
// Without -seed it replays those that once failed.
func TestSeed(t *testing.T) {
	if *seedFlag == 0 {
		for _, seed := range savedSeeds {
			replaySaved(t, seed, Options{Prompt: true})
		}
		for _, seed := range savedRestless {
			replaySaved(t, seed, Options{Restless: true, Prompt: true})
		}
		return
	}
	s := New(*seedFlag, options())
	s.Log = func(line string) { fmt.Println(line) }
	t.Logf("%+v", s.prof)
	if f := s.Run(); f != nil {
		t.Fatal(f)
	}
	if s.judge(); s.failure != nil {
		t.Fatal(s.failure)
	}
	t.Logf("%d events, %v virtual, %d committed", s.events, time.Duration(s.now), s.truth.last())
}

// replaySaved plays a seed with the current model, and again without the faults that were added after the
// seed was saved.
func replaySaved(t *testing.T, seed uint64, opt Options) {
	s := New(seed, opt)
	if f := s.Run(); f != nil {
		t.Error(f)
	}
	if s.prof.sick == 0 && s.prof.swap == 0 && s.prof.full == 0 {
		return
	}
	opt.Off = []string{fSickImage.String(), fSwapImage.String(), fFullDisk.String()}
	if f := New(seed, opt).Run(); f != nil {
		t.Errorf("without %v: %v", opt.Off, f)
	}
}

// TestCoverage checks that fixed seeds hit each fault in the states where it matters. It stops once they have.
func TestCoverage(t *testing.T) {
	coverage := &Coverage{}
	play := func(seed uint64, opt Options) {
		counted := opt
		counted.Coverage = coverage
		if f := New(seed, counted).Run(); f != nil {
			t.Fatal(report(f, opt))
		}
	}
	for seed := uint64(5000); seed < 5100 && (*everyFlag || coverage.things[ntUnquiesced] == 0 || coverage.things[ntHangHeard] == 0); seed++ {
		play(seed, Options{Quiescing: true})
	}
	for seed := uint64(6000); seed < 6100 && (*everyFlag || coverage.things[ntDeclined] == 0 || coverage.things[ntMissed] == 0); seed++ {
		play(seed, Options{Detours: true})
	}
	played := uint64(0)
	for played < coverSeeds && (*everyFlag || len(coverage.missing()) > 0) {
		played++
		play(played, Options{})
	}
	t.Logf("%d schedules\n%v", played, coverage)
	if coverSeeds < 1000 {
		return
	}
	for _, miss := range coverage.missing() {
		t.Errorf("never tried in %d schedules: %s", coverSeeds, miss)
	}
}
