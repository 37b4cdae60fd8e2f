package record

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// Incompressible data soon skips compression, and compressible data is still detected.
func TestCompressionAdaptsToTheData(t *testing.T) {
	rng := rand.NewChaCha8([32]byte{1})
	var h Habit
	write := func(data []byte) *Record {
		t.Helper()
		p := Alloc(len(data))
		copy(p, data)
		r := h.NewWrite(4096, p)
		if got, err := r.Payload(nil); err != nil || !bytes.Equal(got, data) || r.Offset != 4096 {
			t.Fatalf("the record holds other data; %v", err)
		}
		return r
	}
	random, text := make([]byte, 4096), bytes.Repeat([]byte("all work "), 400)
	for range 3 {
		for range 10 * habitAfter {
			_, _ = rng.Read(random)
			write(random)
		}
		if r := h.NewWrite(0, make([]byte, 4096)); r.Kind != KindZero {
			t.Errorf("zeroes become a %v", r.Kind)
		}
		missed := 0
		for write(text).Codec == CodecNone {
			missed++
		}
		if missed == 0 || missed >= habitTry {
			t.Errorf("%d payloads that compress were stored as they are, want 1 to %d", missed, habitTry-1)
		}
		for range habitAfter {
			if write(text).Codec == CodecNone {
				t.Error("one that compresses was not tried, though the one before did")
			}
		}
	}
}
