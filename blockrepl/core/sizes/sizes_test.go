package sizes

import (
	"math"
	"testing"
)

func TestFormatChoosesTheUnitAndRounds(t *testing.T) {
	for _, c := range []struct {
		bytes       int64
		least, most Unit
		round       func(float64) float64
		want        string
	}{
		{1, KiB, PiB, math.Ceil, "0.1 KiB"},
		{1<<20 - 1, KiB, PiB, math.Ceil, "1024 KiB"},
		{1 << 20, KiB, PiB, math.Ceil, "1 MiB"},
		{1<<20 + 1, KiB, PiB, math.Ceil, "1.1 MiB"},
		{2<<30 - 1, GiB, TiB, math.Floor, "1.9 GiB"},
		{2 << 50, KiB, PiB, math.Round, "2 PiB"},
		{2 << 50, KiB, TiB, math.Round, "2048 TiB"},
	} {
		if got := Format(c.bytes, c.least, c.most, c.round); got != c.want {
			t.Errorf("%d bytes read %q, want %q", c.bytes, got, c.want)
		}
	}
}
