package changes_test

import (
	"errors"
	"flag"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	block  = changes.BlockBytes
	blocks = 8192
	size   = blocks * block
)

var (
	id     = record.VolumeID{1, 2, 3}
	dir    = "changes/01020300000000000000000000000000/"
	small  = changes.Limits{LogBytes: 2048, Pending: 1 << 20, Runs: 1024}
	update = flag.Bool("update", false, "write the golden files anew")
)

func seeded(t *testing.T) *rand.Rand {
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	return rand.New(rand.NewPCG(seed, seed))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(s *changes.Store, applied, last record.Seq) *changes.Record {
	return s.Open(changes.Options{ID: func() record.VolumeID { return id }, Applied: applied, Last: last})
}

func storeOn(files logfile.Files, limits changes.Limits) *changes.Store {
	s := changes.NewStore(files, "changes")
	s.Limits = limits
	return s
}

func change(kind record.Kind, seq record.Seq, off, n int64) *record.Record {
	return &record.Record{Header: record.Header{Kind: kind, Seq: seq, Offset: off, Length: n}}
}

// history is the truth: all records, from number 1 on.
type history []*record.Record

func (h history) last() record.Seq { return record.Seq(len(h)) }

// grow appends n random records, and returns them.
func (h *history) grow(rnd *rand.Rand, n int) []*record.Record {
	for range n {
		off, kind, longest := 512*rnd.Int64N(size/512), record.KindWrite, int64(16)
		switch rnd.IntN(200) {
		case 0:
			kind = record.KindTrim
			longest = 4000
		case 1:
			kind = record.KindMark
		}
		*h = append(*h, change(kind, h.last()+1, off, min(512*(1+rnd.Int64N(longest)), size-off)))
	}
	return (*h)[len(*h)-n:]
}

// compare checks the answer for since in a random range. It returns the blocks that were named in vain, or ErrUnknown.
func (h history) compare(t *testing.T, rnd *rand.Rand, r *changes.Record, since record.Seq) (extra int, err error) {
	t.Helper()
	w, err := r.Since(since)
	if err != nil {
		return 0, err
	}
	defer w.Close()
	lo, hi := int64(0), int64(size)
	if rnd.IntN(2) == 0 {
		lo = block * rnd.Int64N(blocks)
		hi = lo + block*rnd.Int64N(blocks-lo/block+1)
	}
	var changed, named [blocks]bool
	for _, rec := range h[since:] {
		for b := rec.Offset / block; rec.Kind.ChangesImage() && b*block < rec.Offset+rec.Length; b++ {
			changed[b] = true
		}
	}
	end := lo - 1
	for x, err := range w.Extents(lo, hi) {
		if err != nil {
			return 0, err
		}
		if x.Lo <= end || x.Len() <= 0 || x.Hi > hi {
			t.Fatalf("%v follows %d, in [%d, %d)", x, end, lo, hi)
		}
		for b := x.Lo / block; b < x.Hi/block; b++ {
			named[b] = true
		}
		end = x.Hi
	}
	for b := lo / block; b < hi/block; b++ {
		if changed[b] && !named[b] {
			t.Fatalf("block %d has changed between %d and %d, and is not named", b, since, h.last())
		}
		if named[b] && !changed[b] {
			extra++
		}
	}
	return extra, nil
}

// wantExact asks for a few numbers from origin on, most of them recent.
func (h history) wantExact(t *testing.T, rnd *rand.Rand, r *changes.Record, origin record.Seq) {
	t.Helper()
	for range 3 {
		since := h.last() - record.Seq(rnd.Int64N(int64(h.last()-origin)>>rnd.IntN(6)+1))
		if extra, err := h.compare(t, rnd, r, since); extra > 0 || err != nil {
			t.Fatalf("from %d to %d: %d blocks too many, %v", since, h.last(), extra, err)
		}
	}
}

// filled returns a record with several runs, and entries in its log.
func filled(t *testing.T, rnd *rand.Rand, s *changes.Store) (*changes.Record, history) {
	var h history
	r := open(s, 0, 0)
	for _, n := range []int{3000, 600, 600, 20, 20} {
		r.Note(h.grow(rnd, n), size)
		must(t, r.Sync())
	}
	return r, h
}

func TestPowerCutAtAnyCallLosesNoChange(t *testing.T) {
	rnd, disk := seeded(t), sumstest.New()
	var h history
	var checkpoint record.Seq
	r, cuts := open(storeOn(disk, small), 0, 0), 0
	disk.Before = func(string, string) error {
		cut := rnd
		if cuts++; cuts%4 == 0 {
			cut = nil // the process is killed
		}
		again := open(storeOn(disk.Cut(cut), small), checkpoint, h.last())
		again.Note(h[checkpoint:], size) // the redo
		h.wantExact(t, rnd, again, 0)
		if cuts%8 == 0 {
			must(t, again.Sync())
			h.wantExact(t, rnd, again, 0)
		}
		return nil
	}
	for range 40 {
		r.Note(h.grow(rnd, 1+rnd.IntN(300)), size)
		h.wantExact(t, rnd, r, 0)
		must(t, r.Merge(t.Context(), nil))
		must(t, r.Sync())
		checkpoint = h.last()
	}
}

func TestFailingDiskNeverShortensAnAnswer(t *testing.T) {
	rnd, disk := seeded(t), sumstest.New()
	var h history
	r, vouched := open(storeOn(disk, small), 0, 0), 0
	for range 300 {
		disk.Before = func(string, string) error {
			if rnd.IntN(12) == 0 {
				return syscall.EIO
			}
			return nil
		}
		r.Note(h.grow(rnd, 1+rnd.IntN(100)), size)
		_ = r.Sync() // the checkpoint goes ahead
		_ = r.Merge(t.Context(), nil)
		if rnd.IntN(10) == 0 {
			disk = disk.Cut(rnd)
			r = open(storeOn(disk, small), h.last(), h.last())
		}
		switch _, err := h.compare(t, rnd, r, h.last()-min(h.last(), record.Seq(rnd.IntN(500)))); {
		case err == nil:
			vouched++
		case !errors.Is(err, changes.ErrUnknown):
			t.Fatal(err)
		}
	}
	if vouched < 100 {
		t.Errorf("only %d of 300 questions were answered", vouched)
	}
}

func TestFullDiskCostsPrecisionAndNoChange(t *testing.T) {
	rnd, disk := seeded(t), sumstest.New()
	limits := small
	limits.Pending = 200
	var h history
	r := open(storeOn(disk, limits), 0, 0)
	disk.Before = func(call, _ string) error {
		if call == "write" {
			return syscall.ENOSPC
		}
		return nil
	}
	for range 20 {
		r.Note(h.grow(rnd, 50), size)
		if err := r.Sync(); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("got %v", err)
		}
	}
	if names, _ := disk.List(dir); len(names) > 0 {
		t.Errorf("the tries have left %v", names)
	}
	disk.Before = nil
	must(t, r.Sync())
	for since := range h.last() / 50 {
		_, err := h.compare(t, rnd, open(storeOn(disk, limits), h.last(), h.last()), 50*since)
		must(t, err)
	}
}

func TestDamagedOrMissingFileIsNeverBelieved(t *testing.T) {
	rnd, whole := seeded(t), sumstest.New()
	_, h := filled(t, rnd, storeOn(whole, small))
	names, _ := whole.List(dir)
	if len(names) < 4 {
		t.Fatalf("the files are %v, want a log and three runs", names)
	}
	for i := range 200 {
		disk, path := whole.Cut(nil), dir+names[i%len(names)]
		r := open(storeOn(disk, small), h.last(), h.last())
		file, _ := disk.Open(path)
		content := make([]byte, 1<<20)
		n, _ := file.ReadAt(content, 0)
		switch at := rnd.IntN(n); {
		case i%7 == 0:
			must(t, disk.Remove(path))
		case i%7 == 1 && n > block:
			_, _ = file.WriteAt(content[:block], block) // a misplaced page
		default:
			_, _ = file.WriteAt([]byte{content[at] ^ 1<<rnd.IntN(8)}, int64(at))
		}
		if rnd.IntN(2) == 0 {
			r = open(storeOn(disk, small), h.last(), h.last())
		}
		w, err := r.Since(0)
		if err == nil {
			_, err = w.Bytes(size)
		}
		if !errors.Is(err, changes.ErrUnknown) {
			t.Fatalf("damage %d of %s: got %v", i, path, err)
		}
		later := slices.Clone(h)
		r.Note(later.grow(rnd, 10), size)
		must(t, r.Sync())
		later.wantExact(t, rnd, open(storeOn(disk, small), later.last(), later.last()), h.last()+1)
	}
}

func TestRecordVouchesOnlyForWhatItHasSeen(t *testing.T) {
	rnd, s := seeded(t), storeOn(sumstest.New(), small)
	r, h := filled(t, rnd, s)
	end := h.last()
	refuses := func(what string, r *changes.Record, since record.Seq) {
		if _, err := r.Since(since); !errors.Is(err, changes.ErrUnknown) {
			t.Errorf("%s: got %v", what, err)
		}
	}
	refuses("a later number", r, end+1)
	refuses("files older than the checkpoint", open(s, end+1, end+1), end)
	refuses("files newer than the journal", open(s, end-9, end-1), end-10)
	r.Note(h.grow(rnd, 5)[1:], size)
	must(t, r.Sync())
	refuses("a skipped record", open(s, h.last(), h.last()), end)
	h.wantExact(t, rnd, r, end+1)
	must(t, r.Restart(h.last()))
	refuses("after a restart", open(s, h.last(), h.last()), h.last()-1)
}

func TestRunsThatCannotBeMergedAreBounded(t *testing.T) {
	rnd, disk := seeded(t), sumstest.New()
	disk.Left = 0
	var h history
	r := open(storeOn(disk, changes.Limits{LogBytes: 2048, Pending: 1000, Runs: 5}), 0, 0)
	for range 20 {
		r.Note(h.grow(rnd, 600), size)
		must(t, r.Sync())
	}
	if err := r.Merge(t.Context(), nil); err == nil || !strings.Contains(err.Error(), "are free") {
		t.Errorf("a merge on a full disk: %v", err)
	}
	if names, _ := disk.List(dir); len(names) != 1+5 || r.Origin() != 15*600 {
		t.Errorf("the files are %v, and the origin is %d", names, r.Origin())
	}
	h.wantExact(t, rnd, r, r.Origin())
}

func extentsSince(t *testing.T, r *changes.Record, since record.Seq) (list []record.Extent) {
	t.Helper()
	w, err := r.Since(since)
	must(t, err)
	defer w.Close()
	for x, err := range w.Extents(0, 1<<50) {
		must(t, err)
		list = append(list, x)
	}
	return list
}

// The golden files have a run and a log, with a write, a repair, a huge trim, and a volume that shrinks and grows.
func TestRecordOfChangesOfVersion1Opens(t *testing.T) {
	if *update {
		s := changes.NewStore(datadir.OSFiles{}, "testdata/v1")
		s.Limits.LogBytes = 0
		r := open(s, 10, 10)
		r.Note([]*record.Record{change(record.KindWrite, 11, 512, 512), change(record.KindTrim, 12, 1<<40, 1<<44)}, 1<<46)
		must(t, r.Sync())
		s.Limits.LogBytes = 1000
		r.Note([]*record.Record{change(record.KindResize, 13, 0, 1<<45), change(record.KindResize, 14, 0, 1<<47)}, 1<<46)
		must(t, r.Alter(record.Extent{Lo: 1 << 20, Hi: 1<<20 + block}))
	}
	copied := filepath.Join(t.TempDir(), "changes")
	must(t, os.CopyFS(copied, os.DirFS("testdata/v1")))
	s := changes.NewStore(datadir.OSFiles{}, copied)
	r := open(s, 14, 14)
	written, altered := record.Extent{Hi: block}, record.Extent{Lo: 1 << 20, Hi: 1<<20 + block}
	trimmed, cut := record.Extent{Lo: 1 << 40, Hi: 1<<40 + 1<<44}, record.Extent{Lo: 1 << 45, Hi: 1 << 50}
	for since, want := range map[record.Seq][]record.Extent{10: {written, altered, trimmed, cut}, 11: {altered, trimmed, cut}, 12: {altered, cut}, 13: {altered}, 14: {altered}} {
		if got := extentsSince(t, r, since); !slices.Equal(got, want) {
			t.Errorf("since %d: got %v, want %v", since, got, want)
		}
	}
	for _, keep := range []bool{true, false} {
		must(t, s.Sweep(func(record.VolumeID) bool { return keep }))
		if left, _ := os.ReadDir(copied); len(left) > 0 != keep {
			t.Errorf("a sweep that keeps the volume (%v) has left %v", keep, left)
		}
	}
}

func TestInheritedRecordAnswersLikeItsSource(t *testing.T) {
	rnd := seeded(t)
	source, h := filled(t, rnd, storeOn(sumstest.New(), small))
	for _, continues := range []bool{true, false} {
		const left = 1000
		disk := sumstest.New()
		r := open(storeOn(disk, small), 0, 0)
		r.Note(h[:left], size)
		w, err := source.Since(left)
		must(t, err)
		must(t, r.Inherit(t.Context(), changes.Inheritance{Entries: w.Entries(0, size), Since: left, Through: h.last(), Continues: continues}))
		r = open(storeOn(disk.Cut(rnd), small), h.last(), h.last())
		h.wantExact(t, rnd, r, left)
		if _, err := h.compare(t, rnd, r, 0); (err == nil) != continues {
			t.Errorf("its own history continues (%v): %v", continues, err)
		}
	}
}

// The size of another copy's record is not known beforehand, and it must not take the journal's space.
func TestLargeInheritanceStopsOnATightDisk(t *testing.T) {
	disk := sumstest.New()
	disk.Left = 140 << 20
	entries := func(yield func(changes.Entry, error) bool) {
		for i := range int64(1 << 20) {
			if !yield(changes.Entry{Extent: record.Extent{Lo: 2 * i * block, Hi: (2*i + 1) * block}, Seq: record.Seq(1 + i%2<<56)}, nil) {
				return
			}
		}
	}
	err := open(storeOn(disk, small), 0, 0).Inherit(t.Context(), changes.Inheritance{Entries: entries, Through: 1})
	if names, _ := disk.List(dir); err == nil || !strings.Contains(err.Error(), "are free") || len(names) > 0 {
		t.Errorf("got %v, and the files %v", err, names)
	}
}

// counted counts the calls and bytes of the host's files.
type counted struct {
	datadir.OSFiles
	opened, read, written int64
}

type countedFile struct {
	logfile.File
	c *counted
}

func (c *counted) Open(path string) (logfile.File, error) {
	c.opened++
	f, err := c.OSFiles.Open(path)
	return countedFile{f, c}, err
}

func (c *counted) Create(path string) (logfile.File, error) {
	c.opened++
	f, err := c.OSFiles.Create(path)
	return countedFile{f, c}, err
}

func (*counted) SyncDir(string) error       { return nil }
func (*counted) Free(string) (int64, error) { return 1 << 40, nil }
func (countedFile) Sync() error             { return nil }

func (f countedFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	f.c.read += int64(n)
	return n, err
}

func (f countedFile) WriteAt(p []byte, off int64) (int, error) {
	f.c.written += int64(len(p))
	return f.File.WriteAt(p, off)
}

// scatter notes random writes of one block, in checkpoints of 32 MiB.
func scatter(t *testing.T, rnd *rand.Rand, r *changes.Record, writes int, volumeBytes int64) {
	rec := []*record.Record{change(record.KindWrite, 0, 0, block)}
	for i := 1; i <= writes; i++ {
		rec[0].Seq = record.Seq(i)
		rec[0].Offset = block * rnd.Int64N(volumeBytes/block)
		r.Note(rec, volumeBytes)
		if i%8192 == 0 {
			must(t, r.Sync())
			must(t, r.Merge(t.Context(), nil))
		}
	}
}

func TestCostsFollowTheChanges(t *testing.T) {
	const writes = 1 << 18
	files := new(counted)
	r := open(changes.NewStore(files, t.TempDir()), 0, 0)
	scatter(t, seeded(t), r, writes, 1<<40)
	t.Logf("%d bytes written for each write", files.written/writes)
	if files.written > 64*writes {
		t.Errorf("%d bytes were written for %d writes", files.written, writes)
	}
	for _, newest := range []int64{100, 50_000, writes} {
		files.read = 0
		got := extentsSince(t, r, record.Seq(writes-newest))
		if n := int64(len(got)); n > newest || n < newest*9/10 || files.read > 384<<10+24*newest {
			t.Errorf("%d extents for the last %d writes, after reading %d bytes", n, newest, files.read)
		}
	}
	files.opened = 0
	must(t, errors.Join(r.Sync(), r.Merge(t.Context(), nil)))
	if files.opened > 0 {
		t.Errorf("an idle record has opened %d files", files.opened)
	}
}

func TestSizeFollowsTheData(t *testing.T) {
	const data = 1 << 15 // blocks, each written eight times
	root := t.TempDir()
	scatter(t, seeded(t), open(changes.NewStore(new(counted), root), 0, 0), 8*data, data*block)
	paths, _ := filepath.Glob(root + "/*/*")
	total := int64(0)
	for _, path := range paths {
		info, err := os.Stat(path)
		must(t, err)
		total += info.Size()
	}
	t.Logf("%d bytes for each block, in %d files", total/data, len(paths))
	if total == 0 || total > 8*data+256<<10 {
		t.Errorf("%d blocks take %d bytes", data, total)
	}
}
