package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"slices"
	"sync"
	"time"
)

// gate runs each step, unless the step has already passed with the same inputs. So an interrupted gate resumes, and a
// change repeats only the steps that it can affect.
func (r *runner) gate(ctx context.Context, steps []step) []result {
	together := slices.DeleteFunc(slices.Clone(steps), func(s step) bool { return s.alone })
	alone := slices.DeleteFunc(slices.Clone(steps), func(s step) bool { return !s.alone })
	check := func(s step) result { return r.check(ctx, s) }

	// The steps that run alone are compiled now, because one go command would later leave processors idle.
	var compiler sync.WaitGroup
	compiler.Go(func() {
		for _, s := range alone {
			r.binaries(ctx, s) // The step meets any error again, and reports it.
		}
	})
	results := r.each(ctx, together, check)
	compiler.Wait()
	return append(results, r.each(ctx, alone, check)...)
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
	if err := os.WriteFile(name+".new", text, 0o644); err != nil {
		return err
	}
	return os.Rename(name+".new", name)
}
