package units

import "testing"

func TestSizesAreRoundedForDisplay(t *testing.T) {
	for n, want := range map[int64][2]string{
		0: {"0 B", "0 bytes"}, 1023: {"1023 B", "1023 bytes"}, 1024: {"1 KiB", "1 KiB"}, 1<<20 - 1: {"1024 KiB", "1024 KiB"},
		3 << 19: {"1.5 MiB", "1.5 MiB"}, 5 << 28: {"1.2 GiB", "1.3 GiB"}, 1 << 52: {"4096 TiB", "4096 TiB"},
	} {
		if got := [2]string{Bytes(n), BytesInText(n)}; got != want {
			t.Errorf("%d: got %q, want %q", n, got, want)
		}
	}
}
