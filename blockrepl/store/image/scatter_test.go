package image

import (
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"
)

// scattered returns a write into each of n slots of 16 KiB, in random order. No two touch.
func scattered(rnd *rand.Rand, n int) (changes []Change) {
	for _, slot := range rnd.Perm(n) {
		changes = append(changes, write(int64(slot)<<14+rnd.Int64N(4096), fill(1+rnd.Int64N(8192), byte(1+rnd.IntN(255)))))
	}
	return changes
}

// needQueue skips the test on a kernel without asynchronous I/O.
func needQueue(t *testing.T) {
	t.Helper()
	q := queues.take()
	if q == nil {
		t.Skip("the kernel refuses io_setup")
	}
	queues.put(q)
}

func TestScatteredWritesReachEveryKindOfImage(t *testing.T) {
	const slots = 2*scatterMax + 7
	kinds(t, slots<<14, func(t *testing.T, open func(testing.TB) *Image) {
		rnd, im, model := seeded(t), open(t), make([]byte, slots<<14)
		if err := im.ZeroAll(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		applyAndCompare(t, im, model, scattered(rnd, slots)...)
		applyAndCompare(t, im, model, append(scattered(rnd, slots), zero(14<<10, 512), write(15<<10, fill(512, 1)), write(15<<10+512, fill(256, 2)))...)
		// These writes must follow the zeroes, although only writes share the call.
		applyAndCompare(t, im, model, append([]Change{zero(0, slots<<14)}, scattered(rnd, slots)...)...)
	})
}

func TestScatterWritesOnlySmallSingleWrites(t *testing.T) {
	needQueue(t)
	const slots = scatterMax + 1
	im := sparse(t, 8<<20)
	small := scattered(seeded(t), slots)
	runs := new(plan).runsOf(append(small, zero(3<<20, 4096), write(4<<20, fill(writeWide+1, 1)), write(6<<20, fill(512, 1)), write(6<<20+512, fill(512, 2))))
	if _, err := im.disk.(*file).scatter(runs); err != nil {
		t.Fatal(err)
	}
	for i, r := range runs {
		if r.written != (i < slots) {
			t.Errorf("%s of %s: written is %t", r.kind, r.extent(), r.written)
		}
	}
	model := make([]byte, 8<<20)
	replay(model, small)
	whole(t, im, model)
}

func TestApplyScatters(t *testing.T) {
	needQueue(t)
	q := queues.take()
	q.outcomes[0] = outcome{}
	queues.put(q) // it is the next to be taken
	applyAndCompare(t, sparse(t, 1<<20), make([]byte, 1<<20), scattered(seeded(t), scatterLeast)...)
	if q.outcomes[0].result == 0 {
		t.Error("no write went through the queue")
	}
}

func TestWritesContinueWhileAllQueuesAreBusy(t *testing.T) {
	for q := queues.take(); q != nil; q = queues.take() {
		defer queues.put(q)
	}
	applyAndCompare(t, sparse(t, 1<<20), make([]byte, 1<<20), scattered(seeded(t), 64)...)
}

func TestScatteredWritesWaitForSpace(t *testing.T) {
	const size = 2 << 20
	dir := tmpfs(t, 4<<20)
	ballast := at(t, Options{Path: dir + "/ballast", Size: 4 << 20, Create: true})
	if err := ballast.Apply([]Change{write(0, fill(4<<20-3*4096, 1))}); err != nil {
		t.Fatal(err)
	}
	im := at(t, Options{Path: dir + "/image", Size: size, Create: true})
	var batch []Change // the second write finds space for its first half only
	for slot := range int64(8) {
		batch = append(batch, write(slot<<14, fill(8192, 2)))
	}
	if err := im.Apply(batch); !errors.Is(err, ErrNoSpace) || errors.Is(err, ErrFailed) {
		t.Fatalf("apply: %v", err)
	}
	if err := im.ReadAt(make([]byte, 512), 0); !errors.Is(err, ErrNoSpace) {
		t.Fatalf("read while changes are half done: %v", err)
	}
	if err := ballast.Apply([]Change{trim(0, 4<<20)}); err != nil {
		t.Fatal(err)
	}
	applyAndCompare(t, im, make([]byte, size), batch...)
}

// The trim frees space for the writes on both sides of it.
func TestWritesDoNotOvertakeATrimOnAFullDisk(t *testing.T) {
	const size = 2 << 20
	im, model := at(t, Options{Path: tmpfs(t, 1<<20) + "/image", Size: size, Create: true}), make([]byte, size)
	applyAndCompare(t, im, model, write(512<<10, fill(1<<20, 1)))
	batch := []Change{trim(512<<10, 1<<20), write(0, fill(4096, 2))}
	for slot := range int64(8) {
		batch = append(batch, write(1600<<10+slot<<14, fill(4096, 4)))
	}
	applyAndCompare(t, im, model, batch...)
}

func TestOutcomesOfScatteredWrites(t *testing.T) {
	const full, broken = -int64(syscall.ENOSPC), -int64(syscall.EIO)
	for _, c := range []struct {
		name    string
		results []int64
		err     error
		failed  int
	}{
		{"whole and short", []int64{4096, 512}, nil, 0},
		{"interrupted", []int64{-int64(syscall.EINTR), 4096}, nil, 0},
		{"full", []int64{4096, full}, syscall.ENOSPC, 1},
		{"full and broken", []int64{full, broken, full}, syscall.EIO, 1},
	} {
		var runs []run
		var outcomes []outcome
		for i, result := range c.results {
			runs, outcomes = append(runs, run{lo: 512, hi: 512 + 4096}), append(outcomes, outcome{index: uint64(i), result: result})
		}
		if failed, err := settle(runs, outcomes); err != c.err || err != nil && failed != &runs[c.failed] {
			t.Errorf("%s: %v, want %v at run %d", c.name, err, c.err, c.failed)
		}
		for i, r := range runs {
			if r.written != (c.results[i] == 4096) {
				t.Errorf("%s: run %d: written is %t", c.name, i, r.written)
			}
		}
	}
}

func TestFileInMemoryIsReadAtOnce(t *testing.T) {
	im := at(t, Options{Path: tmpfs(t, 1<<20) + "/image", Size: 1 << 20, Create: true})
	if ok, err := im.ReadNow(make([]byte, 4096), 0); !ok || err != nil {
		t.Errorf("ReadNow: %t, %v", ok, err)
	}
}
