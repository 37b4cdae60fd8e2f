package archive

import (
	"context"
	"errors"
	"strings"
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

// watchedPuts is a Store that calls before ahead of each Put.
type watchedPuts struct {
	Store
	before func(name string)
}

func (s watchedPuts) Put(ctx context.Context, name string, b []byte, once bool) error {
	s.before(name)
	return s.Store.Put(ctx, name, b, once)
}

func TestProofIsWithdrawnBeforeItsBaseIsReplaced(t *testing.T) {
	m := newMemoryStore()
	w := newWorld(t, 5, nil, m)
	w.busy = 0
	w.put(0, blockBytes)
	base := w.nextBase(Keep{}).BaseName
	prove := func() {
		w.up[0].ChangeProof(time.Now(), func(p *Proof) { p.NoteVolume(base, base.At, new(Comparison), time.Now()) })
	}
	isWithdrawn := func() bool {
		h, err := (&Archive{Store: m, Volume: volumeID}).Manifest(t.Context())
		return err == nil && h.Proof.Replaced
	}
	prove()
	w.send(0, false)
	before := false
	w.store.Store = watchedPuts{m, func(name string) {
		if strings.HasSuffix(name, join(basesDir, base.name())) {
			before = isWithdrawn()
			prove() // a comparison of the old base ends
		}
	}}
	w.nextBase(Keep{})
	if after := isWithdrawn(); !before || !after {
		t.Errorf("the proof is withdrawn before the base is stored: %v; afterwards: %v", before, after)
	}
}
