package journal

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
)

// fullFile accepts only part of some writes, like a disk that is temporarily full.
type fullFile struct {
	vfs.File
	rng   *rand.Rand
	got   []byte
	calls int // that succeeded; the number of retries is random
}

func (f *fullFile) Write(p []byte) (int, error) {
	if f.rng.IntN(3) > 0 {
		f.calls++
		f.got = append(f.got, p...)
		return len(p), nil
	}
	n := f.rng.IntN(len(p))
	f.got = append(f.got, p[:n]...)
	return n, syscall.ENOSPC
}

func (f *fullFile) Sync() error { return nil }

// Pebble's small table writes reach the disk in large pieces, and each byte only once despite retries.
func TestTableIsWrittenInLargePieces(t *testing.T) {
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	disk := &fullFile{rng: rand.New(rand.NewPCG(seed, 0))}
	f := &tableFile{File: disk}
	var want []byte
	blocks := 0
	for len(want) < 8<<20 {
		p := make([]byte, 1+disk.rng.IntN(16<<10))
		if disk.rng.IntN(50) == 0 {
			p = make([]byte, 1+disk.rng.IntN(4*tableWrite))
		}
		for i := range p {
			p[i] = byte(len(want) + i*7)
		}
		want = append(want, p...)
		blocks++
		for len(p) > 0 {
			n, err := f.Write(p)
			if err != nil && !errors.Is(err, syscall.ENOSPC) {
				t.Fatal(err)
			}
			p = p[n:]
		}
	}
	for f.Sync() != nil {
	}
	if !bytes.Equal(disk.got, want) {
		t.Errorf("the disk has %d bytes, want %d, or other ones", len(disk.got), len(want))
	}
	if disk.calls > 3*len(want)/tableWrite { // two consecutive writes exceed tableWrite, except after a retry
		t.Errorf("%d blocks took %d writes", blocks, disk.calls)
	}
}
