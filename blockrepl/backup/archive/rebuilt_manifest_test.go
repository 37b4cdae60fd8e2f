package archive

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestRestoreWarnsOfWhatARebuiltManifestHasForgotten(t *testing.T) {
	for name, spoil := range map[string]func(m *memoryStore, name string){
		"cold":    func(m *memoryStore, name string) { m.cold = map[string]bool{name: true} },
		"lost":    func(m *memoryStore, name string) { delete(m.list, name) },
		"damaged": func(m *memoryStore, name string) { m.list[name][len(m.list[name])-1] ^= 1 },
	} {
		w, m, base := backedUp(t)
		u := w.up[1] // has never read the manifest
		earlier := w.commit
		spoil(m, u.Archive.manifestName())
		w.send(1, false)
		w.put(0, blockBytes)
		u.ChangeProof(time.Now(), func(p *Proof) { p.NoteVolume(base, w.last(), new(Comparison), time.Now()) })
		w.send(1, false)
		for seq := earlier; seq <= w.commit; seq++ {
			p, err := u.Archive.Plan(t.Context(), through(seq))
			if err != nil {
				t.Fatal(err)
			}
			if got := p.Doubt(p.Manifest); strings.Contains(got, "rebuilt") != (seq < w.commit) {
				t.Errorf("%s: a restore to number %d of %d warns %q", name, seq, w.commit, got)
			}
		}
	}
}

func TestStoredMarkOfARebuiltManifestKeepsItsMeaning(t *testing.T) {
	var h Manifest
	if err := decodeJSON([]byte(`{"rebuilt":7}`), &h); err != nil || h.Rebuilt != 7 {
		t.Errorf("got %d, %v", h.Rebuilt, err)
	}
}

func TestRebuiltManifestListsTheAbandonedChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemoryStore()
		w := newWorld(t, 5, nil, m)
		w.busy = 0
		w.put(0, 1<<20)
		first := w.nextBase(Keep{})
		w.scatter(5, 1<<20)
		lost := w.nextBase(Keep{})
		w.up[0].ChangeProof(time.Now(), func(p *Proof) { p.NoteVolume(lost.BaseName, lost.At, new(Comparison), time.Now()) })
		w.revert(first.At.Seq)
		w.scatter(20, 1<<20)
		w.prevail()
		if w.up[0].HasProven(first.BaseName) {
			t.Error("the proof of an abandoned base counts")
		}
		m.cold = map[string]bool{w.up[1].Archive.manifestName(): true}
		w.send(1, false)
		if got := w.up[1].stored.Abandonments; !got.Has(lost.At) {
			t.Errorf("got %v, want %v", got, lost.At)
		}
		w.newest()
	})
}
