package config

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/space"
)

// Bug: a 1 GiB disk was required to keep 400 MiB free, and records retained for an absent server were not
// counted.
func TestSmallFileSystemIsReportedWithTheRequiredSize(t *testing.T) {
	const mib = 1 << 20
	const gib = 1 << 30
	on := func(total int64, n space.Needs) space.Needs { n.Total = total; return n }
	for _, c := range []struct {
		what string
		r    fsUsage
		want string // "" when it is large enough
	}{
		{"1 GiB with a small volume", fsUsage{free: 900 * mib, Needs: on(gib, space.Needs{Journal: true, Left: 512 * mib})}, ""},
		{"a volume as large as it", fsUsage{free: 900 * mib, Needs: on(gib, space.Needs{Journal: true, Left: gib})}, "1.1 GiB when its volumes are full"},
		{"nothing left", fsUsage{free: 50 * mib, Needs: on(gib, space.Needs{Journal: true, Left: 512 * mib})}, "144 MiB for clients to write"},
		{"kept records", fsUsage{free: 900 * mib, keep: 4 * gib, Needs: on(gib, space.Needs{Journal: true, Left: 512 * mib})}, "4.6 GiB to keep all the records"},
		{"an allocated image, in place", fsUsage{free: 17 * mib, Needs: on(100*gib, space.Needs{})}, ""},
		{"the same, copied on write", fsUsage{free: 17 * mib, Needs: on(100*gib, space.Needs{Spare: 1 << 60})}, "272 MiB for clients to write"},
	} {
		if got := c.r.shortfall(); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: %q, want %q", c.what, got, c.want)
		}
	}
}
