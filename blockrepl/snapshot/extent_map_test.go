package snapshot

import (
	"errors"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
	"pgregory.net/rapid"
)

// Of each byte the first piece that was added answers, however many there are, in memory and in files.
func TestEarliestPieceWins(t *testing.T) {
	const size = 4000
	check := func(t rapid.TB, inMemory, pieces int, at int64) (merged int) {
		a := extentMap{scratch: scratch, most: inMemory}
		defer a.close()
		plain := make([]record.Seq, size)
		for seq := range record.Seq(pieces) {
			lo := int64(seq*7919) % size
			hi := min(size, lo+1+int64(seq%13)*int64(seq%3))
			if a.add(piece{record.Extent{Lo: lo, Hi: hi}, seq + 1}) {
				if err := a.move(); err != nil {
					t.Fatal(err)
				}
			}
			for i := lo; i < hi; i++ {
				if plain[i] == 0 {
					plain[i] = seq + 1
				}
			}
		}
		for lo := range int64(size) {
			e, ok, err := a.find(record.Extent{Lo: lo, Hi: size})
			if err != nil || ok && e.Lo <= lo && e.Seq != plain[lo] || (ok && e.Lo <= lo) != (plain[lo] != 0) {
				t.Fatalf("byte %d is answered by %d, want %d; %v", lo, e.Seq, plain[lo], err)
			}
			for i := max(lo, e.Lo); ok && i < e.Hi; i++ {
				if plain[i] != e.Seq {
					t.Fatalf("from byte %d on %d is said to be answered by %d, want %d", lo, i, e.Seq, plain[i])
				}
			}
		}
		for e, err := range ascending(&a, at) {
			if err != nil || e.Lo < at {
				t.Fatalf("after byte %d comes one from %d on; %v", at, e.Lo, err)
			}
			for ; at < e.Hi; at++ {
				if at < e.Lo && plain[at] != 0 || at >= e.Lo && plain[at] != e.Seq {
					t.Fatalf("after the others byte %d is answered by %v, want %d", at, e, plain[at])
				}
			}
		}
		for ; at < size; at++ {
			if plain[at] != 0 {
				t.Fatalf("nobody answers for byte %d, want %d", at, plain[at])
			}
		}
		for _, x := range a.files {
			merged = max(merged, x.tier)
		}
		if len(a.newest.runs) > 12 || len(a.files) > 4*mergeFiles {
			t.Fatalf("there are %d runs and %d files", len(a.newest.runs), len(a.files))
		}
		return merged
	}
	if merged := check(t, 20, 3000, 0); merged < 2 {
		t.Errorf("no file was merged more than %d times", merged)
	}
	rapid.Check(t, func(t *rapid.T) {
		check(t, rapid.IntRange(20, 4000).Draw(t, "in memory"), rapid.IntRange(1, 3000).Draw(t, "pieces"), rapid.Int64Range(0, size).Draw(t, "from"))
	})
}

// Without space for a file the answers stay in memory, in their order of age.
func TestExtentMapStaysInMemoryWithoutSpace(t *testing.T) {
	full := errors.New("disk full")
	a := extentMap{scratch: func() (Scratch, error) { return nil, full }, most: 2}
	defer a.close()
	a.add(piece{record.Extent{Lo: 0, Hi: 10}, 1})
	if !a.add(piece{record.Extent{Lo: 20, Hi: 30}, 2}) {
		t.Fatal("two pieces stay in memory, where one is too many")
	}
	if err := a.move(); !errors.Is(err, full) {
		t.Fatalf("the disk is full, and the error is %v", err)
	}
	if a.add(piece{record.Extent{Lo: 5, Hi: 25}, 3}) {
		t.Error("it is tried again at once")
	}
	for i, want := range []record.Seq{1, 3, 2} {
		at := int64(i*10 + 7 - 5*(i/2))
		if e, ok, err := a.find(record.Extent{Lo: at, Hi: at + 1}); err != nil || !ok || e.Seq != want {
			t.Errorf("byte %d is answered by %d, want %d; %v", at, e.Seq, want, err)
		}
	}
}

// interruptedScratch calls *next, if that is set, once before a read.
type interruptedScratch struct {
	Scratch
	next *func()
}

func (f interruptedScratch) ReadAt(p []byte, off int64) (int, error) {
	if next := *f.next; next != nil {
		*f.next = nil
		next()
	}
	return f.Scratch.ReadAt(p, off)
}

func TestOpenViewLeavesItsOldDiskInTheMiddleOfALookup(t *testing.T) {
	var files []Scratch
	var next func()
	p := &Store{o: Options{Scratch: func() (Scratch, error) {
		f, err := scratch()
		files = append(files, f)
		return interruptedScratch{f, &next}, err
	}}}
	v := p.newView(Snapshot{}, 0)
	defer v.end("the test ends")
	p.views = map[*View]struct{}{v: {}}
	whole := record.Extent{Hi: 20}
	want := []piece{{record.Extent{Hi: 10}, 1}, {record.Extent{Lo: 10, Hi: 20}, 2}}
	for _, e := range []piece{want[0], {whole, 2}} {
		v.where.add(e)
		v.written.add(e)
		if err := errors.Join(v.where.move(), v.written.move()); err != nil {
			t.Fatal(err)
		}
	}
	old := files
	next = p.MoveViews
	if got, err := v.where.within(nil, whole); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, want %v: %v", got, want, err)
	}
	next = p.MoveViews
	if got, _, err := v.written.find(whole); err != nil || got != want[0] {
		t.Errorf("got %v, want %v: %v", got, want[0], err)
	}
	for i, f := range old {
		if !errors.Is(f.Close(), os.ErrClosed) {
			t.Errorf("file %d is still open", i)
		}
	}
}

// BenchmarkAnswers replaces blocks of a large volume at random, and looks them up. Try -benchtime 5000000x.
func BenchmarkAnswers(b *testing.B) {
	heap := func() float64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc) / (1 << 20)
	}
	before := heap()
	a := extentMap{scratch: scratch, most: spillPieces}
	defer a.close()
	rnd := rand.New(rand.NewPCG(1, 1))
	at := func() record.Extent {
		lo := rnd.Int64N(1<<40/blockBytes) * blockBytes
		return record.Extent{Lo: lo, Hi: lo + blockBytes}
	}
	for n := range b.N {
		if a.add(piece{at(), record.Seq(n + 1)}) {
			if err := a.move(); err != nil {
				b.Fatal(err)
			}
		}
	}
	b.StopTimer()
	b.ReportMetric(heap()-before, "MiB")
	const looks = 100000
	began := time.Now()
	for range looks {
		x := at()
		if _, err := a.within(nil, record.Extent{Lo: x.Lo &^ (1<<20 - 1), Hi: x.Lo&^(1<<20-1) + 1<<20}); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(time.Since(began).Microseconds())/looks, "µs/MiB")
}
