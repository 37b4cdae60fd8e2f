package client

import (
	"cmp"
	"strings"
)

// ByNumber compares names in natural order: disk2 before disk10.
func ByNumber(a, b string) int {
	digits := func(s string) int { return len(s) - len(strings.TrimLeft(s, "0123456789")) }
	for a != "" && b != "" {
		m := digits(a)
		n := digits(b)
		if m > 0 && n > 0 {
			x := strings.TrimLeft(a[:m], "0")
			y := strings.TrimLeft(b[:n], "0")
			if c := cmp.Or(cmp.Compare(len(x), len(y)), strings.Compare(x, y)); c != 0 {
				return c
			}
			a = a[m:]
			b = b[n:]
			continue
		}
		if a[0] != b[0] {
			return cmp.Compare(a[0], b[0])
		}
		a = a[1:]
		b = b[1:]
	}
	return cmp.Compare(len(a), len(b))
}

// VolumeStates has all states of a volume, the worst first.
var VolumeStates = []VolumeState{StateSplitBrain, StateUnreachable, StateFailed, StateSuspended, StateDiverged,
	StateDegraded, StateResyncing, StateCatchingUp, StateHealthy}
