package capacity

import "testing"

// Bug: a thin volume was healed onto a disk that it was going to fill, and nothing said so.
func TestDiskThatOneVolumeCanFillGetsAWarning(t *testing.T) {
	for disk, want := range map[string]string{
		"images=10":                 "",
		"images=10 other=1":         "volume v can grow by 90 MiB, but disk a/d0 has only 89 MiB free",
		"images=10 other=1 limit=2": "",
		"images=10 / other=50":      "",
	} {
		var got string
		for _, w := range Of(cluster("a "+disk, volume("v", "a", "", 10, nil))).Warnings {
			got += w.Text
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", disk, got, want)
		}
	}
}
