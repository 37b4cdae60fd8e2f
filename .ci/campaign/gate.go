package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
)

// gate runs each step, unless the step has already passed with the same inputs. So an interrupted gate resumes, and a
// change repeats only the steps that it can affect.
func (r *runner) gate(ctx context.Context, steps []step) []result {
	// Everything is compiled first, because a compiler would break the deadlines of a step in real time.
	var compilers sync.WaitGroup
	for b := range builds {
		compilers.Go(func() {
			for _, s := range steps {
				if s.build == b {
					r.binaries(ctx, s) // The step meets any error again, and reports it.
				}
			}
		})
	}
	compilers.Wait()
	return r.schedule(ctx, steps, func(s step) result { return r.check(ctx, s) })
}

// schedule runs the computing steps, and then the steps in real time, whose idle time goes to the simulators. The
// simulators do not begin earlier, because a plan that is starved for minutes counts as stuck.
func (r *runner) schedule(ctx context.Context, steps []step, do func(step) result) []result {
	byLoad := map[load][]step{}
	for _, s := range steps {
		byLoad[s.load] = append(byLoad[s.load], s)
	}
	computed := r.each(ctx, byLoad[computing], do)

	var simulated []result
	var simulators sync.WaitGroup
	simulators.Go(func() { simulated = r.each(ctx, byLoad[simulating], do) })
	realTime := r.each(ctx, slices.Concat(byLoad[waiting], byLoad[alone]), do)
	simulators.Wait()
	return slices.Concat(simulated, computed, realTime)
}

// stored is a step's success, with all that it depends on. Failures are never stored.
type stored struct {
	Key    string
	Opened map[string]string // the digests of the repository's files that the test binary has looked at
	Result result
}

// check returns the step's stored result if that is still valid, and otherwise runs the step.
func (r *runner) check(ctx context.Context, s step) result {
	key, err := r.key(ctx, s)
	if err != nil {
		return unable(ctx, s, err)
	}
	name := r.file(s, ".json")
	var old stored
	if text, err := os.ReadFile(name); err == nil && json.Unmarshal(text, &old) == nil && old.Key == key && r.unchanged(old.Opened) {
		old.Result.step, old.Result.reused = s, true
		old.Result.succeed()
		return old.Result
	}

	began := time.Now()
	res := r.play(ctx, s)
	if res.verdict != passed && res.verdict != empty {
		return res
	}
	opened, err := r.openedFiles(s, began)
	if now, _ := r.key(ctx, s); now != key { // An error gives another key too.
		err = errors.New("the inputs have changed while the step ran")
	}
	if err == nil {
		err = writeJSON(name, stored{key, opened, res})
	}
	if err != nil {
		res.note = "the result is not stored: " + err.Error()
	}
	return res
}

// writeJSON replaces a file in one step.
func writeJSON(name string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return atomicfile.Write(atomicfile.Host{}, name, text)
}
