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
	runs := new(plan).runsOf(append(small, trim(3<<20, 4096), write(4<<20, fill(writeWide+1, 1)), write(6<<20, fill(512, 1)), write(6<<20+512, fill(512, 2))))
	im.disk.(*file).scatter(runs)
	for i, r := range runs {
		if r.written != (i < slots) || r.err != nil {
			t.Errorf("%s of %s: written is %t, %v", r.kind, r.extent(), r.written, r.err)
		}
	}
	model := make([]byte, 8<<20)
	replay(model, small)
	whole(t, im, model)
}

func TestWritesGoOnWhileAllQueuesAreTaken(t *testing.T) {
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
	var batch []Change // the second write finds room for its first half only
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

func TestOutcomeOfAScatteredWrite(t *testing.T) {
	for _, c := range []struct {
		name    string
		result  int64
		written bool
		err     error
	}{
		{"whole", 4096, true, nil},
		{"short", 512, false, nil},
		{"interrupted", -int64(syscall.EINTR), false, nil},
		{"failed", -int64(syscall.EIO), true, syscall.EIO},
	} {
		r := run{lo: 512, hi: 512 + 4096}
		if r.note(c.result); r.written != c.written || r.err != c.err {
			t.Errorf("%s: written is %t, %v", c.name, r.written, r.err)
		}
	}
}

func TestFileInMemoryIsReadAtOnce(t *testing.T) {
	im := at(t, Options{Path: tmpfs(t, 1<<20) + "/image", Size: 1 << 20, Create: true})
	if ok, err := im.ReadNow(make([]byte, 4096), 0); !ok || err != nil {
		t.Errorf("ReadNow: %t, %v", ok, err)
	}
}
