package archive

import (
	"errors"
	"testing"
	"time"
)

func TestBaseThatIsStoredAgainNeedsANewProof(t *testing.T) {
	w := newWorld(t, 5, nil, newMemoryStore())
	w.busy = 0
	w.put(0, blockBytes)
	base := w.nextBase(Keep{}).BaseName
	prove := func() {
		w.up[0].ChangeProof(time.Now(), func(p *Proof) { p.NoteVolume(base, base.At, new(Comparison), time.Now()) })
		w.send(0, false)
		if !w.up[0].HasProven(base) {
			t.Fatal("the comparison does not count")
		}
	}
	prove()
	if again := w.nextBase(Keep{}).BaseName; again != base {
		t.Fatalf("the idle volume's base is named %v, want %v", again, base)
	}
	w.send(1, true)
	other := w.up[1]
	if other.HasProven(base) || other.Proof().IsOf(base) {
		t.Error("the proof of the replaced base counts")
	}
	if _, err := other.Archive.PlanProven(t.Context(), other.Proof(), base.At); !errors.Is(err, ErrUnproven) {
		t.Errorf("a standby gets %v, want ErrUnproven", err)
	}
	prove()

	damaged := base // was begun during the last write, and is still the newest base that a server knows
	damaged.From.Seq--
	if !w.up[0].HasProven(damaged) {
		t.Error("the proof of a later base of the same record does not count")
	}
}

func TestStoredMarkOfAReplacedBaseKeepsItsMeaning(t *testing.T) {
	var h Manifest
	if err := decodeJSON([]byte(`{"proof":{"replaced":true}}`), &h); err != nil || !h.Proof.Replaced {
		t.Errorf("got %+v, %v", h.Proof, err)
	}
}
