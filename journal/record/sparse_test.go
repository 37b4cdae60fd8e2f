package record

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
)

// gaps is random data with zeroes in ranges of up to n/4 bytes, from any byte on.
func gaps(rng *rand.Rand, n int) []byte {
	b := random(rng.Uint64(), n)
	for range 1 + rng.IntN(20) {
		lo := rng.IntN(n)
		clear(b[lo:min(n, lo+1+rng.IntN(1+n/4))])
	}
	if rng.IntN(3) == 0 {
		clear(b[:rng.IntN(n)])
	}
	return b
}

func TestSparsePayloadIsPackedWithoutItsZeroes(t *testing.T) {
	seed := seeds.Next(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	packed := 0
	check := func(data []byte) {
		t.Helper()
		stored := packSparse(data, minSaving)
		if stored == nil {
			return
		}
		packed++
		if _, ok := withHeadroom(stored); !ok || len(stored) > minSaving.mostStored(len(data)) {
			t.Fatalf("seed %d: %d bytes of %d, with space for a header: %t", seed, len(stored), len(data), ok)
		}
		if got, err := Unpack(nil, CodecS2, stored, len(data)); err != nil || !bytes.Equal(got, data) {
			t.Fatalf("seed %d: %d bytes, packed to %d, are others when they are unpacked: %v", seed, len(data), len(stored), err)
		}
		Free(stored)
	}
	for range 500 {
		check(gaps(rng, 1+rng.IntN(40_000)))
	}
	for _, zeroes := range [][2]int{{0, MaxPayload - 1}, {1, MaxPayload}, {64, 18 << 20}, {17 << 20, MaxPayload}, {100, 300_000}} {
		data := bytes.Repeat([]byte{1}, MaxPayload) // long runs have lengths of their own
		clear(data[zeroes[0]:zeroes[1]])
		check(data)
	}
	if packed < 250 {
		t.Errorf("seed %d: only %d payloads were packed", seed, packed)
	}
}

// Data that s2 compresses better is left to s2.
func TestIncompressiblePayloadDropsOnlyItsZeroes(t *testing.T) {
	const n = 1 << 20
	page := func(seed uint64, fill []byte) []byte { return append(fill, make([]byte, 4096-len(fill))...) }
	pages := func(fill func(i int) []byte) []byte {
		var b []byte
		for i := range n / 4096 {
			b = append(b, page(uint64(i), fill(i))...)
		}
		return b
	}
	text := bytes.Repeat([]byte("every write becomes a numbered record; "), 70)
	for _, c := range []struct {
		name string
		data []byte
		want compressibility
		most float64 // stored, of the whole
	}{
		{"random", random(1, n), dense, 1},
		{"half-filled pages of random data", pages(func(i int) []byte { return random(uint64(i), 2048) }), sparse, 0.51},
		{"half-filled pages of text", pages(func(int) []byte { return text[:2048] }), good, 0.05},
		{"text", bytes.Repeat(text, n/len(text)), good, 0.05},
	} {
		if got := guess(c.data, minSaving); got != c.want {
			t.Errorf("%s: %d, want %d", c.name, got, c.want)
		}
		if _, stored := Pack(c.data); float64(len(stored)) > c.most*float64(len(c.data)) {
			t.Errorf("%s: %d bytes are stored as %d", c.name, len(c.data), len(stored))
		}
	}
}
