package units

import "testing"

func TestLimitsOutsideTheirRangeAreRefused(t *testing.T) {
	const refused = -1
	check := func(parse func(string) (int64, error), cases map[string]int64) {
		for text, want := range cases {
			if got, err := parse(text); (err != nil) != (want == refused) || err == nil && got != want {
				t.Errorf("%q: got %d, %v; want %d", text, got, err, want)
			}
		}
	}
	check(ParseIOPS, map[string]int64{"off": 0, "10": 10, "2000": 2000, "9": refused, "0": refused, "-5": refused, "": refused, "2k": refused, "100000001": refused})
	check(ParseBandwidth, map[string]int64{"off": 0, "1MiB": 1 << 20, "100MiB/s": 100 << 20, "1.5G": 3 << 29, "512KiB": refused, "100": refused, "0": refused, "": refused, "2TiB": refused})
}
