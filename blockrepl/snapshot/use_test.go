package snapshot

import (
	"context"
	"errors"
	"testing"
	"time"
)

// watchedContext calls look whenever somebody asks whether it has ended, as a compaction does after each step.
type watchedContext struct {
	context.Context
	look func()
}

func (c watchedContext) Err() error {
	c.look()
	return c.Context.Err()
}

// Bug: removing a snapshot pushed its project beyond the bound, which cost the project its removed volumes.
func TestCompactionAddsNothingToTheUse(t *testing.T) {
	r := fileRig(t, 1<<20)
	r.writeNoise(0, 64<<10)
	for _, name := range "abcdefg" {
		r.take(string(name))
		r.writeNoise(0, 64<<10)
	}
	for _, name := range "bcde" {
		r.remove(string(name))
	}
	r.Tidy(time.Second)
	before := r.Use().Named
	var most int64
	freed, err := r.Compact(watchedContext{t.Context(), func() { most = max(most, r.Use().Named) }})
	if after := r.Use().Named; err != nil || freed == 0 || most > before+16<<10 || after > before/2 {
		t.Errorf("the use goes from %d over %d to %d bytes, and %d are freed: %v", before, most, after, freed, err)
	}
}

// Bug: a project that had given up its history went on to lose its removed volumes and its named snapshot.
func TestDroppedHistoryCountsOnlyIfCompactionCannotFreeIt(t *testing.T) {
	const part = 64 << 10
	for stride, want := range map[int64]int64{0: 1, part: 5} {
		r := fileRig(t, 1<<20)
		r.writeNoise(0, 1<<20)
		r.take("golden")
		for minute := range 5 {
			r.writeNoise(int64(minute)*stride, part)
			r.auto(minute, time.Hour)
		}
		if r.giveFirst(); r.Use().Named/part != 1 {
			t.Errorf("stride %d: %+v before the compaction, want one part", stride, r.Use())
		}
		if r.compactAll(); r.Use().Named/part != want {
			t.Errorf("stride %d: %+v after the compaction, want %d parts", stride, r.Use(), want)
		}
	}
}

// Bug: dropped history counted again as soon as its compaction had to wait.
func TestDroppedHistoryDoesNotCountWhileItsCompactionWaits(t *testing.T) {
	const part = 64 << 10
	r := fileRig(t, 1<<20)
	r.writeNoise(0, part)
	r.take("golden")
	for minute := range 5 {
		r.writeNoise(0, part)
		r.auto(minute, time.Hour)
	}
	r.giveFirst()
	free := r.free.Swap(10)
	if _, err := r.Compact(t.Context()); !errors.Is(err, ErrNoSpace) || r.Use().Named/part != 1 {
		t.Errorf("%+v while the compaction waits, want one part: %v", r.Use(), err)
	}
	r.free.Store(free)
	if r.compactAll(); r.Use().Named/part != 1 {
		t.Errorf("%+v after the compaction, want one part", r.Use())
	}
}
