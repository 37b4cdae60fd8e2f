package image

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/journal/record"
)

// everyOtherBlock returns n writes that do not touch each other, in descending order.
func everyOtherBlock(n int64) (changes []Change) {
	for ; n > 0; n-- {
		changes = append(changes, write(2*n*block, fill(block, 1)))
	}
	return changes
}

func TestBacklogYieldsAFewWritesAtATime(t *testing.T) {
	var b backlog
	changes := everyOtherBlock(backlogLeast)
	b.note(changes)
	for step := range backlogLeast / writeBackDepth {
		x, covered := b.take(), 0
		for _, c := range changes {
			if x.Lo <= c.Off && c.Off+c.Len <= x.Hi {
				covered++
			}
		}
		if covered != writeBackDepth {
			t.Errorf("step %d covers %d writes, want %d", step, covered, writeBackDepth)
		}
	}
	for i := range int64(2 * backlogLeast) {
		b.note([]Change{write(i*block, fill(block, 1))})
	}
	if x := b.take(); x.Len() != 0 {
		t.Errorf("got %v, want consecutive writes left to the fsync", x)
	}
}

func TestWriteBackLeavesNoDirtyPage(t *testing.T) {
	im := sparse(t, 4<<20)
	applyAll(t, im, everyOtherBlock(backlogLeast)...)
	for range backlogLeast / writeBackDepth {
		_, err := im.WriteBackSome()
		succeed(t, err)
	}
	var stat unix.Cachestat_t
	if d := im.osFile(); d.memory || unix.Cachestat(uint(d.fd), &unix.CachestatRange{}, &stat, 0) != nil {
		t.Skip("needs a disk, and cachestat of Linux 6.5")
	}
	if stat.Dirty != 0 {
		t.Errorf("got %d dirty pages, want 0", stat.Dirty)
	}
}

func TestWriteLostInWriteBackFailsTheNextSync(t *testing.T) {
	backing := filepath.Join(tmpfs(t, 4*block), "backing")
	succeed(t, os.WriteFile(backing, nil, 0o600), os.Truncate(backing, 4<<20))
	im := at(t, Options{Path: loopOver(t, backing), Size: 4 << 20})
	applyAll(t, im, everyOtherBlock(backlogLeast)...)
	if _, err := im.WriteBackSome(); !errors.Is(err, ErrFailed) {
		t.Errorf("writeback: got %v, want ErrFailed", err)
	}
	if err := im.Sync(); !errors.Is(err, ErrFailed) {
		t.Errorf("sync: got %v, want ErrFailed", err)
	}
}

func TestWriteBackIntoAFullPoolDoesNotWaitForSpace(t *testing.T) {
	im := sparse(t, 4<<20)
	_ = im.failWriteBack(record.Extent{Hi: block}, unix.ENOSPC)
	if err := im.Apply(everyOtherBlock(1)); !errors.Is(err, ErrFailed) || errors.Is(err, ErrNoSpace) {
		t.Errorf("got %v, want only ErrFailed", err)
	}
}
