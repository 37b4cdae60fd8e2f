package snapshot

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
)

// Random reads must not fill the cache, and sequential reads must not decompress a record repeatedly.
func TestRecordIsKeptForAnActiveReader(t *testing.T) {
	r := fileRig(t, 32<<20)
	for off := int64(0); off < 32<<20; off += pieceBytes {
		r.write(off, pieceBytes, byte(1+off/pieceBytes))
	}
	r.take("a")
	for off := int64(0); off < 32<<20; off += 1 << 20 {
		r.write(off, 1<<20, 200)
	}
	v, err := r.Look(r.Snapshots()[0])
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	look := func(piece, at int64) {
		t.Helper()
		got := make([]byte, 8192)
		if err := v.ReadAt(got, piece*pieceBytes+at); err != nil || !bytes.Equal(got, bytes.Repeat([]byte{byte(1 + piece)}, 8192)) {
			t.Errorf("piece %d at %d begins with %d, %v", piece, at, got[0], err)
		}
	}
	for i, step := range []struct {
		piece, at int64
		kept      int // pieces then
	}{{0, 8192, 0}, {1, 4096, 0}, {2, 0, 1}, {2, 8192, 1}, {1, 8192, 2}, {1, 4096, 2}} {
		if look(step.piece, step.at); v.recent.size != step.kept*pieceBytes {
			t.Errorf("step %d: %d bytes are kept, want %d pieces", i, v.recent.size, step.kept)
		}
	}
	for piece := range int64(128) {
		look(piece, 0)
		if n := len(v.recent.list); v.recent.size > recentBytes || n > recentMax {
			t.Fatalf("%d bytes of %d pieces are kept", v.recent.size, n)
		}
	}
}

// Sequentially overwritten data is read in runs, which may start and end anywhere and meet other records.
func TestReadsOfAnySizeReturnBlocksReplacedInAnyOrder(t *testing.T) {
	const size = 1 << 20
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(seed, 0))
	r := fileRig(t, size)
	r.listMax = 50
	want := make([]byte, size)
	write := func(block, blocks int64) {
		data := bytes.Repeat([]byte{byte(rnd.IntN(256))}, int(blocks)*4096)
		r.write(block*4096, len(data), data[0])
		copy(want[block*4096:], data)
	}
	for block := int64(0); block < size/4096; block += 2 {
		write(block, 2)
	}
	r.take("a")
	for block := range int64(size / 4096) {
		if block/8%2 == 0 { // these are in the volume's log, the others in the past's, under the same numbers
			write(block, 1)
		}
	}
	at := r.seq
	for block := range int64(size / 4096) {
		r.write(block*4096, 4096, 2)
	}
	v, err := r.LookAt(r.Snapshots()[0], at)
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	for range 500 {
		lo := rnd.IntN(size)
		got := make([]byte, 1+rnd.IntN(min(size-lo, 1<<(1+rnd.IntN(20)))))
		if err := v.ReadAt(got, int64(lo)); err != nil || !bytes.Equal(got, want[lo:lo+len(got)]) {
			t.Fatalf("%d bytes at %d differ, %v", len(got), lo, err)
		}
	}
	r.Drop("the test says so")
	if err := v.ReadAt(make([]byte, size), 0); !errors.Is(err, ErrGone) {
		t.Errorf("the view of a snapshot that went: %v", err)
	}
}
