package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// turns has the time at which each step last began. A run that was cut off is not recorded. A search needs nothing else to
// resume, so it also resumes when the source changes.
type turns map[string]time.Time

// search runs the steps round after round, each time with a fresh seed, until length is over. If length is 0, it runs
// each step once. A step that has failed is saved for the gate, and is left out of the later rounds of this call.
func (r *runner) search(ctx context.Context, steps []step, length time.Duration) (results []result, err error) {
	unlimited := ctx
	if length > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, length)
		defer cancel()
	}
	file := filepath.Join(r.dir, "turns.json")
	last, err := readTurns(file)
	if err != nil {
		return nil, err
	}
	steps = last.order(steps)
	first := steps[0].name

	var mu sync.Mutex // guards last and err, and the files of turns and of failed seeds
	for round := 0; len(steps) > 0 && (round == 0 || length > 0 && ctx.Err() == nil); round++ {
		played := r.each(ctx, steps, func(s step) result {
			s.seed = 1<<41 + rand.Uint64N(1<<41) // The model plays all its kinds of schedules only above 1<<40.
			began := time.Now()
			ctx := ctx
			if s.cleansUp {
				ctx = unlimited
			}
			res := r.play(ctx, s)
			mu.Lock()
			defer mu.Unlock()
			err = errors.Join(err, r.save(&res))
			if res.verdict == notRun && ctx.Err() != nil {
				if round > 0 || s.name != first || ctx.Err() != context.DeadlineExceeded {
					return res // The next search begins with this step.
				}
				// The step loses its turn, or it would block every search of this length.
				res.note = fmt.Sprintf("needs more than %v, so the next search begins after it", length)
			}
			if res.verdict == notRun && ctx.Err() == nil {
				res.verdict = failed // It has had its turn, and has run no test.
			}
			last[s.name] = began
			err = errors.Join(err, writeJSON(file, last))
			return res
		})
		steps = nil
		for _, res := range played {
			if res.verdict == passed {
				steps = append(steps, res.step)
			}
			if round == 0 || res.verdict != notRun {
				results = append(results, res)
			}
		}
	}
	return results, err
}

func readTurns(file string) (turns, error) {
	last := turns{}
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &last)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read %s: %w", file, err)
	}
	return last, nil
}

// laps is the number of pieces into which the first round divides each part.
const laps = 4

// order returns the steps with the longest wait first. The steps that have never run are dealt out in laps, so that
// a short search meets several parts. In each lap, the steps that can run side by side stay together.
func (last turns) order(steps []step) []step {
	place := map[string]int{}
	for i, s := range steps {
		place[s.name] = 2 * (i % laps)
		if s.load == alone {
			place[s.name]++
		}
	}
	return slices.SortedStableFunc(slices.Values(steps), func(a, b step) int {
		return cmp.Or(last[a.name].Compare(last[b.name]), place[a.name]-place[b.name])
	})
}
