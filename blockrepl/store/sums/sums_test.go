package sums_test

import (
	"flag"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	blocks    = 3 * sums.RegionBlocks
	logPath   = "d/01000000000000000000000000000000.changes"
	pagesPath = "d/01000000000000000000000000000000.sums"
)

var id = record.VolumeID{1}

func seeded(t *testing.T) *rand.Rand {
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	return rand.New(rand.NewPCG(seed, 0))
}

// open opens the table on d, with bounds so small that pages are evicted all the time.
func open(d *sumstest.Disk, least sums.Stamp, blank bool) *sums.Table {
	s := sums.NewStore(d, "d")
	s.Shrink(1 << 10)
	return s.Open(sums.Options{ID: id, Blocks: blocks, Least: least, Blank: blank})
}

// windows are the first blocks of the ranges that the tests write and compare. They span the ends of leaves and
// regions.
var windows = []int64{0, sums.RegionBlocks - windowBlocks/2, blocks - windowBlocks}

const windowBlocks = 3 * sums.LeafBlocks

// state is the sums of the windows.
type state []sums.Sum

func stateOf(t *sums.Table) state {
	s := make(state, len(windows)*windowBlocks)
	for i, first := range windows {
		t.Get(s[i*windowBlocks:][:windowBlocks], first)
	}
	return s
}

func (s state) with(u sums.Update) state {
	s = slices.Clone(s)
	for i, first := range windows {
		for b := max(first, u.Lo); b < min(first+windowBlocks, u.Hi); b++ {
			at := &s[int64(i*windowBlocks)+b-first]
			if *at = u.Fill; u.Sums != nil {
				*at = u.Sums[b-u.Lo]
			}
		}
	}
	return s
}

func blank() state { return make(state, len(windows)*windowBlocks) }

// lostOf returns how many sums of s are None instead of those of want. It fails if any is wrong in another way.
func (s state) lostOf(t *testing.T, want state) (lost int) {
	t.Helper()
	for i := range s {
		if s[i] != want[i] && s[i] != sums.None {
			t.Fatalf("sum %d is %x, want %x or none", i, s[i], want[i])
		} else if s[i] != want[i] {
			lost++
		}
	}
	return lost
}

func anyUpdate(rnd *rand.Rand) sums.Update {
	at := func() int64 { return windows[rnd.IntN(len(windows))] + rnd.Int64N(windowBlocks) }
	u := sums.Update{Lo: at(), Fill: sums.Sum(rnd.IntN(2))}
	switch rnd.IntN(20) {
	case 0:
		u.Lo = rnd.Int64N(3) * sums.RegionBlocks
		u.Hi = u.Lo + sums.RegionBlocks
	case 1, 2:
		u.Hi = at()
	case 3:
		u.Hi, u.Fill = min(blocks, u.Lo+rnd.Int64N(2*sums.LeafBlocks)), sums.Bad
	default:
		for u.Hi = min(blocks, u.Lo+1+rnd.Int64N([]int64{1, 1, 300}[rnd.IntN(3)])); int64(len(u.Sums)) < u.Hi-u.Lo; {
			u.Sums = append(u.Sums, sums.Sum(rnd.Uint32()|4))
		}
	}
	return u
}

// churn makes n changes with syncs and folds between them.
func churn(table *sums.Table, rnd *rand.Rand, n int, set func(sums.Update), synced func()) {
	for range n {
		u := anyUpdate(rnd)
		set(u)
		table.Set(u)
		table.Bound()
		if rnd.IntN(4) == 0 {
			table.Sync()
			synced()
			table.Tidy()
		}
		if rnd.IntN(16) == 0 {
			table.Fold()
		}
	}
}

func TestTableReturnsWhatWasSetAcrossFoldsAndRestarts(t *testing.T) {
	rnd, d, want := seeded(t), sumstest.New(), blank()
	table := open(d, 0, true)
	for range 30 {
		churn(table, rnd, 10, func(u sums.Update) { want = want.with(u) }, func() {})
		runs, next := blank(), int64(0)
		for r := range table.Runs(0, blocks) {
			if r.Lo != next || r.Hi <= r.Lo {
				t.Fatalf("run %v follows block %d", r, next)
			}
			for i, first := range windows {
				for b := max(first, r.Lo); b < min(first+windowBlocks, r.Hi); b++ {
					runs[int64(i*windowBlocks)+b-first] = r.Sum
				}
			}
			next = r.Hi
		}
		if !slices.Equal(stateOf(table), want) || !slices.Equal(runs, want) {
			t.Fatal("the table differs from the model")
		}
		table.Sync()
		table.Close()
		table = open(d, table.Stamp(), false)
	}
}

func TestPowerCutAtAnyCallKeepsEverySyncedSum(t *testing.T) {
	rnd, d := seeded(t), sumstest.New()
	table := open(d, 0, true)
	since, stamp := []state{blank()}, table.Stamp() // the states since the last Sync
	d.Before = func(call, name string) error {
		got := stateOf(open(d.Cut(rnd), stamp, false))
		for i := range got {
			if !slices.ContainsFunc(since, func(s state) bool { return s[i] == got[i] }) {
				t.Fatalf("after a cut before %s %s, sum %d is %x, which it never was since the last sync", call, name, i, got[i])
			}
		}
		return nil
	}
	churn(table, rnd, 120, func(u sums.Update) { since = append(since, since[len(since)-1].with(u)) },
		func() { since, stamp = since[len(since)-1:], table.Stamp() })
}

func TestPowerCutAfterAKillInAFoldKeepsEverySyncedSum(t *testing.T) {
	rnd := seeded(t)
	d, want, stamp := used(rnd)
	table, u := open(d, stamp, false), sums.Update{Hi: 1, Fill: 77}
	d.Before = func(call, name string) error {
		killed := d.Cut(nil)
		next := open(killed, stamp, false)
		next.Set(u)
		next.Sync()
		for range 10 {
			if !slices.Equal(stateOf(open(killed.Cut(rnd), next.Stamp(), false)), want.with(u)) {
				t.Fatalf("sums are lost after a kill before %s %s", call, name)
			}
		}
		return nil
	}
	table.Fold()
}

func TestFoldsBesideWritersAndReadersLoseNothing(t *testing.T) {
	rnd, d, want := seeded(t), sumstest.New(), blank()
	table := open(d, 0, true)
	// Each call of a fold meets a change, at the point where another goroutine could make it.
	d.Before = func(string, string) error {
		u := anyUpdate(rnd)
		table.Set(u)
		if want = want.with(u); !slices.Equal(stateOf(table), want) {
			t.Fatal("the table differs from the model during a fold")
		}
		return nil
	}
	table.Set(sums.Update{Hi: 1, Fill: sums.Zero})
	for range 40 {
		table.Fold()
	}
	d.Before = nil
	var all sync.WaitGroup
	all.Go(func() {
		for range 50 {
			table.Fold()
		}
	})
	for range 100 {
		u := anyUpdate(rnd)
		table.Set(u)
		if want = want.with(u); !slices.Equal(stateOf(table), want) {
			t.Error("the table differs from the model beside a fold")
			break
		}
	}
	all.Wait()
	table.Sync()
	if !slices.Equal(stateOf(open(d.Cut(rnd), table.Stamp(), false)), want) {
		t.Fatal("the table differs from the model after a restart")
	}
}

// used returns a disk with a table that has pages and a log.
func used(rnd *rand.Rand) (d *sumstest.Disk, want state, stamp sums.Stamp) {
	d, want = sumstest.New(), blank()
	table := open(d, 0, true)
	for round := range 3 {
		for _, first := range windows {
			u := sums.Update{Lo: first + rnd.Int64N(windowBlocks-2), Sums: []sums.Sum{sums.Sum(rnd.Uint32() | 4), sums.Bad}}
			u.Hi = u.Lo + 2
			table.Set(u)
			table.Sync()
			want = want.with(u)
		}
		if round < 2 {
			table.Fold()
		}
	}
	return d, want, table.Stamp()
}

func TestDamagedFilesLoseSumsAndNeverInventThem(t *testing.T) {
	rnd := seeded(t)
	d, want, stamp := used(rnd)
	for _, name := range []string{logPath, pagesPath} {
		lost := 0
		spoil := func(off int64, p []byte) {
			spoiled := d.Cut(nil)
			f, _ := spoiled.Open(name)
			if _, err := f.WriteAt(p, off); err != nil {
				t.Fatal(err)
			}
			lost += stateOf(open(spoiled, stamp, false)).lostOf(t, want)
		}
		for _, off := range d.Sectors(name) {
			spoil(off, make([]byte, 512))
			spoil(off+rnd.Int64N(512), []byte{0x55})
		}
		for off := int64(0); name == logPath && off < 200; off++ {
			spoil(off, []byte{0x55})
		}
		gone := d.Cut(nil)
		if err := gone.Remove(name); err != nil || stateOf(open(gone, stamp, false)).lostOf(t, want) == 0 || lost == 0 {
			t.Errorf("damage of %s went unnoticed (%v)", name, err)
		}
	}
}

func TestFilesOlderThanTheCheckpointAreDiscarded(t *testing.T) {
	d, want, stamp := used(seeded(t))
	old, table := d.Cut(nil), open(d, stamp, false)
	u := sums.Update{Hi: 1, Sums: []sums.Sum{77}}
	table.Set(u)
	table.Sync()
	stateOf(open(old, table.Stamp(), false)).lostOf(t, want.with(u))
}

func TestFailingFilesLoseNoSumWhileTheServerRuns(t *testing.T) {
	seed := seeded(t).Uint64()
	for failAt, calls := 1, 1; failAt <= calls; failAt++ {
		for _, lasts := range []int{1, 1000} {
			rnd, d, want := rand.New(rand.NewPCG(seed, 0)), sumstest.New(), blank()
			calls = 0
			d.Before = func(string, string) error {
				if calls++; calls >= failAt && calls < failAt+lasts {
					return syscall.ENOSPC
				}
				return nil
			}
			table := sums.NewStore(d, "d").Open(sums.Options{ID: id, Blocks: blocks, Blank: true})
			churn(table, rnd, 16, func(u sums.Update) { want = want.with(u) }, func() {})
			table.Sync()
			stateOf(open(d.Cut(rnd), table.Stamp(), false)).lostOf(t, want)
			d.Before = nil
			for range 10 {
				table.Sync()
				table.Tidy()
			}
			if !slices.Equal(stateOf(table), want) || !slices.Equal(stateOf(open(d.Cut(rnd), table.Stamp(), false)), want) {
				t.Fatalf("sums are lost after %d failures from call %d on", lasts, failAt)
			}
		}
	}
}

func TestFoldLeavesTheLastFreeSpaceToTheJournal(t *testing.T) {
	d := sumstest.New()
	d.Left = 64 << 10
	s := sums.NewStore(d, "d")
	s.Shrink(1 << 10)
	table := s.Open(sums.Options{ID: id, Blocks: 1 << 34, Blank: true})
	for b := int64(0); b < 5000*sums.LeafBlocks; b += sums.LeafBlocks {
		table.Set(sums.Update{Lo: b, Hi: b + 1, Fill: 77})
		table.Bound()
	}
	if n := len(d.Sectors(pagesPath)); n > 0 || s.Memory() > sums.MemoryMax>>10 {
		t.Fatalf("%d sectors were written, and memory is %d bytes", n, s.Memory())
	}
}

func TestMemoryIsBoundedForHugeAndManyVolumes(t *testing.T) {
	for _, c := range []struct{ volumes, blocks int64 }{{1, 64 << 40 / sums.BlockBytes}, {1000, 1 << 30 / sums.BlockBytes}} {
		rnd, s := seeded(t), sums.NewStore(sumstest.New(), "d")
		s.Shrink(64)
		var tables []*sums.Table
		for i := range c.volumes {
			tables = append(tables, s.Open(sums.Options{ID: record.VolumeID{byte(i), byte(i >> 8)}, Blocks: c.blocks, Blank: true}))
		}
		var written []int64
		for i := range 2000 {
			b, table := rnd.Int64N(c.blocks), tables[i%len(tables)]
			table.Set(sums.Update{Lo: b, Hi: b + 1, Fill: 77})
			table.Bound()
			written = append(written, b)
		}
		for i, b := range written {
			var got [1]sums.Sum
			if tables[i%len(tables)].Get(got[:], b); got[0] != 77 || s.Memory() > sums.MemoryMax/64 {
				t.Fatalf("%+v: block %d has the sum %d, and memory is %d bytes", c, b, got[0], s.Memory())
			}
		}
		for _, table := range tables {
			table.Close()
		}
		if s.Memory() != 0 {
			t.Errorf("%+v: %d bytes are still counted", c, s.Memory())
		}
	}
}

func TestHolesTakeNoSpace(t *testing.T) {
	const huge = 64 << 40 / sums.BlockBytes
	d := sumstest.New()
	table := sums.NewStore(d, "d").Open(sums.Options{ID: id, Blocks: huge})
	table.Set(sums.Update{Hi: huge, Fill: sums.Zero})
	table.Fold()
	if n := len(d.Sectors(pagesPath)); n > 0 || table.Digest(0, huge) != (sums.Digest{}) {
		t.Fatalf("%d sectors, digest %+v", n, table.Digest(0, huge))
	}
}

func TestFilesFollowTheirVolume(t *testing.T) {
	rnd := seeded(t)
	d, want, stamp := used(rnd)
	s, other := sums.NewStore(d, "d"), record.VolumeID{2}
	table := s.Open(sums.Options{ID: id, Blocks: blocks, Least: stamp})
	table.Rename(other)
	table.Close()
	if err := s.Sweep(func(v record.VolumeID) bool { return v == other }); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(stateOf(sums.NewStore(d.Cut(rnd), "d").Open(sums.Options{ID: other, Blocks: blocks, Least: stamp})), want) {
		t.Error("the sums did not follow the new id")
	}
	err := s.Remove(other)
	if names, _ := d.List("d"); err != nil || len(names) > 0 {
		t.Errorf("%v are left: %v", names, err)
	}
}

var update = flag.Bool("update", false, "write the fixture of a new version")

func TestFilesOfVersion1Open(t *testing.T) {
	data := []byte(strings.Repeat("blockrepl", 500)[:sums.BlockBytes])
	want := []sums.Sum{0, sums.Zero, sums.None, sums.Bad, 0}
	o := sums.Options{ID: id, Blocks: 5, Blank: true}
	if *update {
		table := datadir.NewSums("testdata/v1", datadir.OSFiles{}).Open(o)
		table.Set(sums.Update{Hi: 3, Sums: []sums.Sum{sums.Of(0, data), sums.Zero, sums.None}})
		table.Fold()
		table.Set(sums.Update{Lo: 3, Hi: 4, Fill: sums.Bad}, sums.Update{Lo: 4, Hi: 5, Sums: []sums.Sum{sums.Of(4, data[:512])}})
		table.Sync()
	}
	dir := filepath.Join(t.TempDir(), "data")
	if err := os.CopyFS(dir, os.DirFS("testdata/v1")); err != nil {
		t.Fatal(err)
	}
	o.Least, want[0], want[4] = 4, sums.Of(0, data), sums.Of(4, data[:512])
	table := datadir.NewSums(dir, datadir.OSFiles{}).Open(o)
	defer table.Close()
	got := make([]sums.Sum, 5)
	if table.Get(got, 0); !slices.Equal(got, want) {
		t.Fatalf("got %x, want %x", got, want)
	}
}

// BenchmarkRandomWrites measures all that one write costs here, including its share of syncs and folds. Give it
// -benchtime 4000000x to meet a fold of the large table.
func BenchmarkRandomWrites(b *testing.B) {
	for name, n := range map[string]int64{"1GiB": 1 << 18, "1TiB": 1 << 28} {
		b.Run(name, func(b *testing.B) {
			table := datadir.NewSums(b.TempDir(), datadir.OSFiles{}).Open(sums.Options{ID: id, Blocks: n, Blank: true})
			defer table.Close()
			rnd, data := rand.New(rand.NewPCG(1, 1)), []byte(strings.Repeat("x", sums.BlockBytes))
			batch := make([]sums.Update, 0, 256)
			for i := 1; b.Loop(); i++ {
				at := rnd.Int64N(n)
				if batch = append(batch, sums.Update{Lo: at, Hi: at + 1, Fill: sums.Of(at, data)}); len(batch) == cap(batch) {
					table.Set(batch...)
					table.Bound()
					batch = batch[:0]
				}
				if i%4096 == 0 {
					table.Sync()
					table.Tidy()
				}
			}
		})
	}
}

func TestStoresOfAServerShareItsMemory(t *testing.T) {
	const blocks = 64 << 40 / sums.BlockBytes
	var all []*sums.Store
	for dir := range 12 {
		s := sums.NewStore(sumstest.New(), string(rune('a'+dir)))
		s.Shrink(256)
		all = append(all, s)
		s.ShareMemory(all[0])
	}
	rnd := seeded(t)
	var bytes int64
	for _, s := range all { // each store goes idle with the memory that it has taken
		table := s.Open(sums.Options{ID: id, Blocks: blocks, Blank: true})
		for range 100 {
			b := rnd.Int64N(blocks)
			table.Set(sums.Update{Lo: b, Hi: b + 1, Fill: 77})
			table.Bound()
		}
		bytes += s.Memory()
	}
	if bytes > 2*sums.MemoryMax/256 {
		t.Errorf("twelve stores take %d bytes, and one may take %d", bytes, sums.MemoryMax/256)
	}
}
