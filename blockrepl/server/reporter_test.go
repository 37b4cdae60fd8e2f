package server

import "testing"

func TestStartAndEndOfAStateShareARateLimit(t *testing.T) {
	if a, b := kindOf(noSpace, nil), kindOf(spaceAgain, nil); a != b {
		t.Errorf("%q and %q are two kinds, and the last word may be the older one", a, b)
	}
}
