package resync

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestFindingStaysUntilTheWholeImageIsVerified(t *testing.T) {
	kept, waited := []*client.VerifyFinding{}, 0
	f := Findings{Keep: func(x *client.VerifyFinding) func() {
		kept = append(kept, x)
		return func() { waited++ }
	}}
	one, two := &client.VerifyFinding{DifferentBytes: 1}, &client.VerifyFinding{DifferentBytes: 2}
	want := func(what string, now *client.VerifyFinding, writes int) {
		t.Helper()
		if f.Now() != now || len(kept) != writes || waited != writes || writes > 0 && kept[writes-1] != now {
			t.Errorf("%s: found %+v, want %+v; kept %d times, want %d", what, f.Now(), now, len(kept), writes)
		}
	}
	f.Begin()(nil, nil)
	want("equal images", nil, 0)
	f.Begin()(one, errors.New("interrupted"))
	want("an interrupted verify that found something", one, 1)
	f.Begin()(nil, errors.New("interrupted"))
	want("an interrupted verify that found nothing", one, 1)
	f.Begin()(two, nil)
	want("a whole one", two, 2)
	before := f.Begin()
	f.Copied()
	want("a resync", nil, 3)
	before(one, nil)
	want("a verify of the image before", nil, 3)
}

func TestOnlyAFullVerifyReplacesALostFinding(t *testing.T) {
	kept := 0
	f := Findings{Keep: func(*client.VerifyFinding) func() { kept++; return func() {} }}
	f.Restore(nil, true)
	f.Begin()(nil, errors.New("interrupted"))
	if kept != 0 {
		t.Error("an interrupted verify took its place")
	}
	f.Begin()(nil, nil)
	f.Begin()(nil, nil)
	if kept != 1 {
		t.Errorf("it was replaced %d times, want once", kept)
	}
}

func TestTieDoesNotEraseAVerdict(t *testing.T) {
	at := func(off int64) []client.DifferentExtent {
		return []client.DifferentExtent{{Offset: off, Length: Block}}
	}
	tie := func(off int64) *client.VerifyFinding {
		return &client.VerifyFinding{DifferentBytes: Block, Different: at(off), UndecidedBytes: Block}
	}
	f := Findings{Keep: func(*client.VerifyFinding) func() { return func() {} }}
	f.Blamed(&client.VerifyFinding{DifferentBytes: Block, Different: at(0), DamagedBytes: Block, Damaged: at(0)})
	if f.Blamed(tie(Block)); !f.Now().Outvoted() {
		t.Errorf("after a peer's tie: %+v", f.Now())
	}
	if f.Begin()(tie(0), nil); !f.Now().Outvoted() || !overlaps(f.Now().Damaged, 0, Block) {
		t.Errorf("after a tie in the damaged block: %+v", f.Now())
	}
	if f.Begin()(tie(Block), nil); f.Now().Outvoted() {
		t.Errorf("the damaged block is equal again, but the finding is %+v", f.Now())
	}
}
