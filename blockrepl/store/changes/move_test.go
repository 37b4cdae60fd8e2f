package changes_test

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
)

func TestRecordMovesWhileItChanges(t *testing.T) {
	rnd, from, to := seeded(t), storeOn(sumstest.New(), small), sumstest.New()
	r, h := filled(t, rnd, from)
	m := r.MoveTo(storeOn(to, small))
	for range 4 {
		_, _, err := m.Step(5000)
		must(t, err)
		r.Note(h.grow(rnd, 500), size)
		must(t, r.Sync())
		must(t, r.Merge(t.Context(), nil))
	}
	if !m.Hold(t.Context()) {
		t.Fatal("an idle record cannot be held")
	}
	must(t, m.Finish())
	m.Switch()
	m.Release()
	must(t, from.Remove(id))
	for range 2 {
		h.wantExact(t, rnd, r, 0)
		h.wantExact(t, rnd, open(storeOn(to.Cut(rnd), small), h.last(), h.last()), 0)
		r.Note(h.grow(rnd, 5), size)
		must(t, r.Sync())
	}
}
