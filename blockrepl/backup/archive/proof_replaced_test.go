package archive_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
)

func TestBaseThatIsStoredAgainNeedsANewProof(t *testing.T) {
	w := modeltest.NewWorld(t, 5, nil, storetest.NewMemoryStore())
	w.Busy = 0
	w.Put(0, archive.BlockBytes)
	base := w.NextBase(retention.Keep{}).BaseName
	prove := func() {
		w.Up[0].ChangeProof(time.Now(), func(p *archive.Proof) { p.NoteVolume(base, base.At, new(archive.Comparison), time.Now()) })
		w.Send(0, false)
		if !w.Up[0].HasProven(base) {
			t.Fatal("the comparison does not count")
		}
	}
	prove()
	if again := w.NextBase(retention.Keep{}).BaseName; again != base {
		t.Fatalf("the idle volume's base is named %v, want %v", again, base)
	}
	w.Send(1, true)
	other := w.Up[1]
	if other.HasProven(base) || other.Proof().IsOf(base) {
		t.Error("the proof of the replaced base counts")
	}
	if _, err := restore.PlanProven(t.Context(), other.Archive, other.Proof(), base.At); !errors.Is(err, archive.ErrUnproven) {
		t.Errorf("a standby gets %v, want ErrUnproven", err)
	}
	prove()

	damaged := base // was begun during the last write, and is still the newest base that a server knows
	damaged.From.Seq--
	if !w.Up[0].HasProven(damaged) {
		t.Error("the proof of a later base of the same record does not count")
	}
}

func TestStoredMarkOfAReplacedBaseKeepsItsMeaning(t *testing.T) {
	var h archive.Manifest
	if err := archive.DecodeJSON([]byte(`{"proof":{"replaced":true}}`), &h); err != nil || !h.Proof.Replaced {
		t.Errorf("got %+v, %v", h.Proof, err)
	}
}

// watchedPuts is a Store that calls before ahead of each Put.
type watchedPuts struct {
	objstore.Store
	before func(name string)
}

func (s watchedPuts) Put(ctx context.Context, name string, b []byte, once bool) error {
	s.before(name)
	return s.Store.Put(ctx, name, b, once)
}

func TestProofIsWithdrawnBeforeItsBaseIsReplaced(t *testing.T) {
	m := storetest.NewMemoryStore()
	w := modeltest.NewWorld(t, 5, nil, m)
	w.Busy = 0
	w.Put(0, archive.BlockBytes)
	base := w.NextBase(retention.Keep{}).BaseName
	prove := func() {
		w.Up[0].ChangeProof(time.Now(), func(p *archive.Proof) { p.NoteVolume(base, base.At, new(archive.Comparison), time.Now()) })
	}
	isWithdrawn := func() bool {
		h, err := (&archive.Archive{Store: m, Volume: modeltest.VolumeID}).Manifest(t.Context())
		return err == nil && h.Proof.Replaced
	}
	prove()
	w.Send(0, false)
	before := false
	w.Store.Store = watchedPuts{m, func(name string) {
		if strings.HasSuffix(name, objstore.Join(objstore.BasesDir, base.ObjectName())) {
			before = isWithdrawn()
			prove() // a comparison of the old base ends
		}
	}}
	w.NextBase(retention.Keep{})
	if after := isWithdrawn(); !before || !after {
		t.Errorf("the proof is withdrawn before the base is stored: %v; afterwards: %v", before, after)
	}
}
