package mutants

import (
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

var fleetFlag = flag.Duration("fleet", 0, "the processor time in which the fleet must find each fault of 0.3.0; 0: it does not search")

// outcomes holds whole fixes, each of which consists of several rules.
var outcomes = area{"blockrepl", []mutation{
	{"send a failed command to the next master", test("TestCommandIsNeverSentAgain"), edits{
		{"op.link != r.slave.link && !op.command {", "op.link != r.slave.link {"},
		{"if len(r.commands) == 0 {", "if true {"},
		{`if why := r.outdated(op.Rec); why.Why != "" {`, "if why := r.outdated(op.Rec); false {"},
	}},
	{"call a change refused that may still spread", test("TestRefusedChangeOfTheDirectoryChangesNothing"), edits{
		{"if err == nil || short && few.Stored {", "if true || short && few.Stored {"},
		{"return ok && few.Stored\n", "return ok && few.Stored && false\n"},
	}},
	{"hold writes and exclude a server at two thresholds", test("TestMajorityContinuesWhateverSpaceOneServerHasLeft"), edits{
		{"return max(SpaceReserve, SpaceReserve/2+n)", "return SpaceReserve + 2*n"},
		{"any, waiting := false, r.largestPending()", "any, waiting := false, int64(0)"},
	}},
	{"open a time by a wrong clock", test("TestTimeFindsItsPlaceOrIsRefused"), edits{
		{"last.confirmed && !agree(own, now)", "false"},
		{"after.Time.Sub(s.Time) > Slack", "false"},
		{"latest.Time.Sub(before.Time) > Slack", "false"},
	}},
}}

// formerFaults are faults that 0.3.0 had between its features, as mutants. The fleet must find each from random seeds,
// with the given profile, or the entry says why it cannot.
var formerFaults = []struct{ rule, profile, cannot string }{
	{"send a failed command to the next master", "commands", ""},
	{"call a change refused that may still spread", "commands", ""},
	{"give a volume to a server that is being retired", "names", ""},
	{"count an emptied server into the majority that refills it", "amnesia", ""},
	{"give a removal no number", "names", ""},
	{"keep a blank copy that was replaced", "amnesia", ""},
	{"delete an old image although blocks are lost", "disks", ""},
	{"keep an old image's blocks from the copies", "disks", ""},
	{"expire a former copy that is needed", "rot", ""},
	{"overlook a deleted image", "files", ""},
	{"expire a held snapshot", "space", ""},
	{"hold writes and exclude a server at two thresholds", "space", ""},
	{"hold a write for a server that does not count as full", "large", ""},
	{"keep the removed snapshots after the newest", "large", ""},
	{"drain onto a disk that is smaller than the volume", "thin", ""},
	{"open a time by a wrong clock", "clocks", ""},
	{"count a snapshot whatever its time", "clocks", ""},
	{"rebuild without booking the space", "", "two rebuilds would have to copy more than a disk's reserve of 256 MiB, which is too slow in memory"},
	{"save all of a trim before any of it is freed", "", "files in memory have no holes, so a trim frees nothing"},
	{"delete a former copy for its clone's blocks", "", "files in memory share no blocks"},
}

func TestFormerFaultsAreMutants(t *testing.T) {
	for _, f := range formerFaults {
		has := func(a area) bool {
			return slices.ContainsFunc(a.rules, func(m mutation) bool { return m.rule == f.rule })
		}
		if !slices.ContainsFunc(areas, has) {
			t.Errorf("there is no mutation %q", f.rule)
		}
	}
}

// TestFleetFindsFormerFaults plays on the exact runtime, so the same commit always finds the same seeds. A seed counts
// only if it passes without the mutant.
func TestFleetFindsFormerFaults(t *testing.T) {
	if *fleetFlag == 0 {
		t.Skip("make mutants-fleet plays them")
	}
	dir, pkg := t.TempDir(), bubble(0).in
	overlay, err := mutateAll(t).overlay(dir)
	if err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(dir, "fleet")
	build := exec.Command("go", "run", "./blockrepl/sim/replay", "-overlay", overlay, "-c", "-o", program)
	build.Dir = repository
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	ps := &programs{built: map[string]func() (string, error){pkg: func() (string, error) { return program, nil }}}
	for _, f := range formerFaults {
		t.Run(f.rule, func(t *testing.T) {
			if f.cannot != "" {
				t.Skip(f.cannot)
			}
			t.Parallel()
			play := func(rule string, seed int) (string, time.Duration) {
				said, cpu, err := ps.run(t.Context(), pkg, environment(rule, 0), schedulesTime, "-test.run", exactly("TestFleet/"+f.profile), "-shorten=false", fmt.Sprint("-seed=", seed))
				if err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
				return said, cpu
			}
			for seed, spent := 1, time.Duration(0); spent < *fleetFlag; seed++ {
				said, cpu := play(f.rule, seed)
				spent += cpu
				if said == "" {
					continue
				}
				if anyway, _ := play("", seed); anyway != "" {
					t.Logf("seed %d of %s does not count, since it also fails without the mutant: %s", seed, f.profile, anyway)
					continue
				}
				t.Logf("found by seed %d of %s, after %v of processor time: %s", seed, f.profile, spent.Round(time.Second), said)
				return
			}
			t.Errorf("profile %s does not find it in %v of processor time", f.profile, *fleetFlag)
		})
	}
}
