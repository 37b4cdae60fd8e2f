package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// failedSeeds lists the failures of the search that have no plan. The file explains its lines.
const failedSeeds = ".ci/campaign/failed-seeds.txt"

// save makes a failure of the search a part of the gate, and says so in the result. A plan of the fleet goes to the saved
// plans, because its seed stops reproducing the failure when its profile changes. Any other failure is saved as a seed.
func (r *runner) save(res *result) error {
	dir := r.file(res.step, ".plans")
	plans, _ := os.ReadDir(dir) // Only the fleet makes this directory.
	kept := false
	for _, plan := range plans {
		// The plan that was being played is to blame if the test binary has crashed, but not if it was cut off.
		name, playing := strings.CutSuffix(plan.Name(), ".playing")
		if playing && res.verdict != failed {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, plan.Name()))
		if err != nil {
			return err
		}
		target := filepath.Join(res.pkg, "testdata", name)
		if err := os.WriteFile(filepath.Join(r.root, target), text, 0o644); err != nil {
			return err
		}
		res.note += "; saved as " + target
		kept = true
	}
	if kept {
		res.verdict = failed // also if the step was cut off while it shrank the plan
	}
	// A step that could not begin has found nothing, and Go's fuzzer saves its own findings in testdata.
	if kept || res.verdict != failed || res.Took == 0 || res.name == "fuzz" {
		return nil
	}
	f, err := os.OpenFile(filepath.Join(r.root, failedSeeds), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	res.note += fmt.Sprintf("; seed %d is saved in %s", res.seed, failedSeeds)
	_, err = fmt.Fprintln(f, strings.Join(append([]string{res.name, fmt.Sprint(res.seed)}, res.failures...), " "))
	return errors.Join(err, f.Close())
}

// savedSteps returns a step of the gate for each line of failedSeeds.
func savedSteps(root string, search []step) (steps []step, err error) {
	text, err := os.ReadFile(filepath.Join(root, failedSeeds))
	if err != nil {
		return nil, err
	}
	for entry := range strings.Lines(string(text)) {
		entry, _, _ = strings.Cut(entry, "#")
		words := strings.Fields(entry)
		if len(words) == 0 {
			continue
		}
		i := slices.IndexFunc(search, func(s step) bool { return s.name == words[0] })
		if i < 0 || len(words) < 2 {
			return nil, fmt.Errorf("%s: %q does not begin with a step of the search and a seed", failedSeeds, entry)
		}
		s := search[i]
		if s.seed, err = strconv.ParseUint(words[1], 10, 64); err != nil {
			return nil, fmt.Errorf("%s: %w", failedSeeds, err)
		}
		s.name = "saved/" + s.name + "/" + words[1]
		if tests := words[2:]; len(tests) > 0 && s.tests == "" {
			s.tests, s.shards = exactly(tests), 0
		}
		steps = append(steps, s)
	}
	return steps, nil
}
