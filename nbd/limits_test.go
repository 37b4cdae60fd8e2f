package nbd

import "testing"

func TestUnworkableLimitsAreRefused(t *testing.T) {
	for _, l := range []Limits{{MaxBytes: 1}, {MaxConnBytes: 1}, {MaxClients: -1}, {StallTimeout: -1}} {
		if _, err := l.withDefaults(); err == nil {
			t.Errorf("%+v: accepted", l)
		}
	}
}

func TestIsZero(t *testing.T) {
	for _, n := range []int{1, 7, 4095, 4096, 4097, 65536, 65537} {
		p := make([]byte, n)
		if !isZero(p) {
			t.Errorf("%d zeroes are not zero", n)
		}
		for _, i := range []int{0, n / 2, n - 1} {
			p[i] = 1
			if isZero(p) {
				t.Errorf("%d bytes with a one at %d are zero", n, i)
			}
			p[i] = 0
		}
	}
}

func TestBufferClasses(t *testing.T) {
	for n, want := range map[int]int64{1: 4096, 4096: 4096, 4097: 8192, 65536: 65536, 1<<20 + 1: 2 << 20, MaxPayloadDefault: MaxPayloadDefault} {
		if got := classBytes(n); got != want {
			t.Errorf("a buffer for %d has %d bytes, want %d", n, got, want)
		}
	}
}
