package sums_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
)

var oldBlock = bytes.Repeat([]byte("-"), sums.BlockBytes)

// patchWith returns the patch of a block that held oldBlock, and now has text at its second byte.
func patchWith(block int64, text string) *sums.Patch {
	p := sums.NewPatch(block, sums.Of(block, oldBlock), nil)
	p.Write([]byte(text), 1)
	return p
}

// textOf returns the start of a completed block, or "" if it has no patch.
func textOf(table *sums.Table, block int64) string {
	if p, _ := table.Patch(block); p != nil {
		return string(p.Complete(oldBlock)[:5])
	}
	return ""
}

func isBad(table *sums.Table, block int64) bool {
	var sum [1]sums.Sum
	table.Get(sum[:], block)
	return sum[0] == sums.Bad
}

func TestPowerCutLeavesTheOldPatchOrTheNewOne(t *testing.T) {
	rnd, d := seeded(t), sumstest.New()
	table := open(d, 0, true)
	was := ""
	for _, text := range []string{"one", "two", "six", "ten"} {
		now := "-" + text + "-"
		want := func(allowed ...string) {
			for range 20 {
				if got := textOf(open(d.Cut(rnd), 0, true), 7); !slices.Contains(allowed, got) {
					t.Fatalf("got %q, want one of %q", got, allowed)
				}
			}
		}
		d.Before = func(_, _ string) error { want(was, now); return nil }
		table.SetPatches(patchWith(7, text))
		table.Tidy()
		want(now)
		was = now
	}
}

func TestPatchThatCannotBeStoredEndsTheEarlierOne(t *testing.T) {
	d := sumstest.New()
	table := open(d, 0, true)
	table.SetPatches(patchWith(7, "one"))
	d.Before = func(_, name string) error {
		if strings.HasSuffix(name, ".patches") {
			return syscall.ENOSPC
		}
		return nil
	}
	table.SetPatches(patchWith(7, "two"))
	if table = open(d.Cut(nil), 0, true); textOf(table, 7) != "" || !isBad(table, 7) {
		t.Errorf("got %q, want a bad block without a patch", textOf(table, 7))
	}
}

func TestRottenPatchIsNotUsed(t *testing.T) {
	d := sumstest.New()
	table := open(d, 0, true)
	table.SetPatches(patchWith(7, "one"))
	f, err := d.Open(strings.Replace(logPath, ".changes", ".patches", 1))
	if err == nil {
		_, err = f.WriteAt([]byte("rot"), 537)
	}
	if p, patched := table.Patch(7); p != nil || !patched || err != nil {
		t.Errorf("got a patch: %v, patched: %v, %v; want only that the block is patched", p != nil, patched, err)
	}
}

func TestPatchedBlockIsBadInAClone(t *testing.T) {
	source, clone := sumstest.Table(), sumstest.Table()
	source.SetPatches(patchWith(7, "one"))
	if clone.CopyFrom(source, 0, 10); !isBad(clone, 7) {
		t.Error("the clone has a seal without its patch")
	}
}

func TestPatchesOfVersion1Open(t *testing.T) {
	o := sums.Options{ID: id, Blocks: 9, Blank: true}
	if *update {
		datadir.NewSums("testdata/patches1", datadir.OSFiles{}).Open(o).SetPatches(patchWith(7, "one"))
	}
	dir := filepath.Join(t.TempDir(), "data")
	if err := os.CopyFS(dir, os.DirFS("testdata/patches1")); err != nil {
		t.Fatal(err)
	}
	table := datadir.NewSums(dir, datadir.OSFiles{}).Open(o)
	defer table.Close()
	if got := textOf(table, 7); got != "-one-" {
		t.Errorf("got %q, want -one-", got)
	}
}
