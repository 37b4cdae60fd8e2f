package past

import (
	"errors"
	"slices"
	"testing"
)

func (r *rig) wantHeld(want string) {
	r.t.Helper()
	own, got := r.Inventory(), ""
	for _, b := range slices.Concat(own.Have, own.Missing) {
		if b.Held() {
			got += b.Name
		}
	}
	if got != want {
		r.t.Errorf("held are %q, want %q", got, want)
	}
}

func TestReplayedReleaseDoesNotUndoALaterHold(t *testing.T) {
	r := fileRig(t, 1<<20)
	r.take("a")
	if err := errors.Join(r.SetHold("a", false, 5), r.SetHold("a", true, 6), r.SetHold("a", false, 5)); err != nil {
		t.Fatal(err)
	}
	r.wantHeld("a")
}

func TestCopyLearnsTheHoldsThatItMissed(t *testing.T) {
	from, to := twins(t)
	if err := errors.Join(from.SetHold("a", true, 20), from.SetHold("b", true, 21), to.SetHold("b", false, 22)); err != nil {
		t.Fatal(err)
	}
	theirs := from.Inventory().Have
	theirs[2].Hold = true // since it was taken
	if _, err := to.Adopt(theirs, nil, to.Inventory().Edits); err != nil {
		t.Fatal(err)
	}
	to.wantHeld("ac")
	if err := to.fetchAll(from); err != nil {
		t.Fatal(err)
	}
	to.wantHeld("ac")
}
