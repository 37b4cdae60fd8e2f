package record

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"
)

// numbers returns n bytes of a table of numbers, which has few repeats but a small alphabet.
func numbers(n int) []byte {
	r := rand.New(rand.NewPCG(1, 2))
	var b []byte
	for len(b) < n {
		b = fmt.Appendf(b, "row %d: %d\n", len(b), r.Int64())
	}
	return b[:n]
}

func TestZstdIsSmallerAndNeedsNoNewDecoder(t *testing.T) {
	for _, n := range []int{zstdLeast, 64 << 10, 64<<10 + 1, 128 << 10, 1 << 20, 3<<20 + 512} {
		data := numbers(n)
		_, quick := Pack(data)
		codec, stored := PackUpTo(data, CodecZstd)
		if codec != CodecZstd || len(stored) > len(quick)*4/5 {
			t.Errorf("%d bytes become %d with %v, and %d with s2", n, len(stored), codec, len(quick))
		}
		buffer := Alloc(n)
		got, err := Unpack(buffer[:0], codec, stored, n)
		if err != nil || !bytes.Equal(got, data) || cap(got) != cap(buffer) {
			t.Errorf("%d bytes come back as %d, with a capacity of %d for %d: %v", n, len(got), cap(got), cap(buffer), err)
		}
		// Release 0.6.0 decodes so, after the same checkPacked.
		d := must(zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(MaxPayload), zstd.WithDecodeAllCapLimit(true)))
		if got, err := d.DecodeAll(stored, make([]byte, 0, n)); err != nil || !bytes.Equal(got, data) {
			t.Errorf("a new decoder makes %d of %d bytes: %v", len(got), n, err)
		}
		d.Close()
	}
}

func TestZstdLeavesShortAndDensePayloads(t *testing.T) {
	if codec, _ := PackUpTo(bytes.Repeat([]byte("short"), 800), CodecZstd); codec != CodecS2 {
		t.Errorf("a short payload gets %v", codec)
	}
	dense := make([]byte, 1<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(dense) // never fails
	if codec, stored := PackUpTo(dense, CodecZstd); codec != CodecNone || &stored[0] != &dense[0] {
		t.Errorf("random bytes get %v", codec)
	}
}

func TestBubblesShareTheCodecs(t *testing.T) {
	for range 2 {
		synctest.Test(t, func(t *testing.T) {
			r := NewSmallestWrite(0, numbers(1<<20))
			if _, err := r.Payload(nil); err != nil || r.Codec != CodecZstd {
				t.Errorf("%v: %v", r.Codec, err)
			}
		})
	}
}

func TestCodecFollowsTheWait(t *testing.T) {
	for _, c := range []struct {
		wait time.Duration
		n    int
		want Codec
	}{
		{0, 1 << 20, CodecNone},
		{2 * time.Millisecond, 1 << 20, CodecS2},
		{10 * time.Millisecond, 1 << 20, CodecZstd},
		{2 * time.Millisecond, 64 << 10, CodecZstd},
		{50 * time.Microsecond, 4 << 10, CodecNone},
		{time.Second, 4 << 10, CodecS2},
	} {
		if got := CodecFor(c.wait, c.n); got != c.want {
			t.Errorf("%d bytes that wait for %v get %v, want %v", c.n, c.wait, got, c.want)
		}
	}
}
