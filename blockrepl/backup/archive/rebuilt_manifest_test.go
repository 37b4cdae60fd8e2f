package archive_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
)

func TestRestoreRefusesWhatARebuiltManifestHasForgotten(t *testing.T) {
	for name, spoil := range map[string]func(m *storetest.MemoryStore, name string){
		"cold":    func(m *storetest.MemoryStore, name string) { m.Cold = map[string]bool{name: true} },
		"lost":    func(m *storetest.MemoryStore, name string) { delete(m.Objects, name) },
		"damaged": func(m *storetest.MemoryStore, name string) { m.Objects[name][len(m.Objects[name])-1] ^= 1 },
	} {
		w, m, base := backedUp(t)
		u := w.Up[1] // has never read the manifest
		earlier := w.Commit
		spoil(m, u.Archive.ManifestName())
		w.Send(1, false)
		w.Put(0, archive.BlockBytes)
		u.ChangeProof(time.Now(), func(p *archive.Proof) { p.NoteVolume(base, w.Last(), new(archive.Comparison), time.Now()) })
		w.Send(1, false)
		for seq := earlier; seq <= w.Commit; seq++ {
			p, err := restore.NewPlan(t.Context(), u.Archive, modeltest.Through(seq))
			if err != nil {
				t.Fatal(err)
			}
			if got := p.Doubt(p.Manifest); strings.Contains(got, "rebuilt") != (seq < w.Commit) || p.MayBeWrong(p.Manifest) != (seq < w.Commit) {
				t.Errorf("%s: a restore to number %d of %d says %q, and refuses: %v", name, seq, w.Commit, got, p.MayBeWrong(p.Manifest))
			}
		}
	}
}

// Bug: the newest state was refused until the volume had reached the number of its first proof again.
func TestProofAfterARebuiltManifestCountsForAVolumeThatWentBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := storetest.NewMemoryStore()
		w := modeltest.NewWorld(t, 5, nil, m)
		w.Busy = 0
		w.Put(0, 1<<20)
		base := w.NextBase(retention.Keep{})
		w.Scatter(20, 1<<20)
		w.Send(0, false)
		delete(m.Objects, w.Up[1].Archive.ManifestName())
		prove := func(i int) {
			w.Send(i, false)
			w.Up[i].ChangeProof(time.Now(), func(p *archive.Proof) { p.NoteVolume(base.BaseName, w.Last(), new(archive.Comparison), time.Now()) })
			w.Send(i, false)
		}
		prove(1) // this server has never read the manifest
		abandoned := w.Last()
		revert(w, base.At.Seq)
		w.Scatter(3, 1<<20)
		prevail(w)
		prove(0)

		a := w.Up[0].Archive
		h, err := a.Manifest(t.Context()) // a restore judges by the catalog's copy, not by the plan's
		if err != nil || h.Rebuilt == 0 {
			t.Fatalf("got %+v, %v; want a rebuilt manifest", h, err)
		}
		if p, err := restore.NewPlan(t.Context(), a, modeltest.Through(w.Commit)); err != nil || p.MayBeWrong(h) {
			t.Errorf("the proven newest state is refused: %v", err)
		}
		abandoned.Seq-- // no proof has covered this state
		if p, err := restore.PlanPosition(t.Context(), a, abandoned); err != nil || !p.MayBeWrong(h) {
			t.Errorf("the proof counts for the abandoned branch: %v", err)
		}
	})
}

func TestStoredMarkOfARebuiltManifestKeepsItsMeaning(t *testing.T) {
	var h archive.Manifest
	if err := archive.DecodeJSON([]byte(`{"rebuilt":7}`), &h); err != nil || h.Rebuilt != 7 {
		t.Errorf("got %d, %v", h.Rebuilt, err)
	}
}

func TestRebuiltManifestListsTheAbandonedChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := storetest.NewMemoryStore()
		w := modeltest.NewWorld(t, 5, nil, m)
		w.Busy = 0
		w.Put(0, 1<<20)
		first := w.NextBase(retention.Keep{})
		w.Scatter(5, 1<<20)
		lost := w.NextBase(retention.Keep{})
		w.Up[0].ChangeProof(time.Now(), func(p *archive.Proof) { p.NoteVolume(lost.BaseName, lost.At, new(archive.Comparison), time.Now()) })
		revert(w, first.At.Seq)
		w.Scatter(20, 1<<20)
		prevail(w)
		if w.Up[0].HasProven(first.BaseName) {
			t.Error("the proof of an abandoned base counts")
		}
		m.Cold = map[string]bool{w.Up[1].Archive.ManifestName(): true}
		w.Send(1, false)
		wantFork(w, lost.At, w.Last())
		time.Sleep(archive.QuietFor)
		w.Send(1, false)
		if got := w.Up[1].StoredManifest().Abandonments; !got.Has(lost.At) {
			t.Errorf("got %v, want %v", got, lost.At)
		}
		w.Newest()
	})
}
