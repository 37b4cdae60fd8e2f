package sums_test

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
)

// failReads fails the reads of d for a while. With spareRegions, it spares the pages of regions.
func failReads(d *sumstest.Disk, lasts time.Duration, spareRegions bool) {
	const slotBytes = (sums.RegionBlocks/sums.LeafBlocks + 1) * 4096
	end := time.Now().Add(lasts)
	d.BeforeRead = func(off int64) error {
		if time.Now().After(end) || spareRegions && off%slotBytes == 0 {
			return nil
		}
		return syscall.EIO
	}
}

// Bug: a page that could not be read once was cached, folded and moved as a page without sums.
func TestReadErrorThatPassesLosesNoSum(t *testing.T) {
	for name, during := range map[string]func(*testing.T, *sumstest.Disk, *sums.Table) *sums.Table{
		"lookup": func(_ *testing.T, _ *sumstest.Disk, table *sums.Table) *sums.Table {
			stateOf(table)
			return table
		},
		"fold": func(_ *testing.T, _ *sumstest.Disk, table *sums.Table) *sums.Table {
			table.Fold()
			return table
		},
		"move": func(t *testing.T, d *sumstest.Disk, table *sums.Table) *sums.Table {
			finish(t, table.MoveTo(sums.NewStore(d, "e")))
			return table
		},
		"open": func(_ *testing.T, d *sumstest.Disk, table *sums.Table) *sums.Table {
			table.Close()
			return open(d, table.Stamp(), false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, spareRegions := range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) {
					d, want, stamp := used(seeded(t))
					table := sums.NewStore(d, "d").Open(sums.Options{ID: id, Blocks: blocks, Least: stamp})
					for range 2 { // an outage that has ended does not count against the next one
						failReads(d, 10*time.Second, spareRegions)
						table = during(t, d, table)
						time.Sleep(time.Minute)
						if name == "move" {
							break
						}
					}
					lost := stateOf(table).lostOf(t, want)
					if name != "move" {
						lost += stateOf(open(d.Cut(nil), table.Stamp(), false)).lostOf(t, want)
					}
					if lost > 0 {
						t.Errorf("regions spared %v: %d sums are lost", spareRegions, lost)
					}
				})
			}
		})
	}
}

func TestPageThatStaysUnreadableIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, want, stamp := used(seeded(t))
		table := sums.NewStore(d, "d").Open(sums.Options{ID: id, Blocks: blocks, Least: stamp})
		failReads(d, time.Hour, false)
		began := time.Now()
		finish(t, table.MoveTo(sums.NewStore(sumstest.New(), "e")))
		if took := time.Since(began); took > time.Minute || stateOf(table).lostOf(t, want) == 0 {
			t.Errorf("the move took %v, or made sums up", took)
		}
	})
}
