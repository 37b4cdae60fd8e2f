package sums_test

import (
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
)

func finish(t *testing.T, m *sums.Move) {
	t.Helper()
	if !m.Hold(t.Context()) {
		t.Fatal("an idle table cannot be held")
	}
	if err := m.Finish(); err != nil {
		t.Fatal(err)
	}
	m.Switch()
	m.Release()
	m.Close()
}

func TestTableMovesWhileItChanges(t *testing.T) {
	rnd, from, want := seeded(t), sumstest.New(), blank()
	table := open(from, 0, true)
	for range 10 {
		to := sumstest.New()
		store := sums.NewStore(to, "d")
		store.Shrink(1 << 10)
		m := table.MoveTo(store)
		for range 6 {
			if _, _, err := m.Step(1 << rnd.IntN(16)); err != nil {
				t.Fatal(err)
			}
			churn(table, rnd, 8, func(u sums.Update) { want = want.with(u) }, func() {})
		}
		finish(t, m)
		from.Before = func(call, name string) error {
			t.Errorf("%s %s on the old disk", call, name)
			return nil
		}
		if lost := stateOf(table).lostOf(t, want) + stateOf(open(to.Cut(rnd), table.Stamp(), false)).lostOf(t, want); lost > 0 {
			t.Fatalf("%d sums are lost", lost)
		}
		from = to
	}
}

func TestClosedTableMovesWithItsPatches(t *testing.T) {
	rnd, to := seeded(t), sumstest.New()
	from, _, stamp := used(rnd)
	table := open(from, stamp, false)
	table.SetPatches(patchWith(7, "patch"))
	want, text := stateOf(table), textOf(table, 7)
	table.Close()
	finish(t, sums.NewStore(from, "d").MoveClosed(id, sums.NewStore(to, "d")))
	moved := open(to.Cut(rnd), stamp, false)
	if lost := stateOf(moved).lostOf(t, want); lost > 0 || textOf(moved, 7) != text {
		t.Errorf("%d sums are lost, and the patch is %q, want %q", lost, textOf(moved, 7), text)
	}
}

func TestLogThatFailsDuringAMoveLeavesNoOutdatedSums(t *testing.T) {
	rnd, to := seeded(t), sumstest.New()
	from, want, stamp := used(rnd)
	table := open(from, stamp, false)
	m := table.MoveTo(sums.NewStore(to, "d"))
	if _, left, err := m.Step(1 << 30); left > 0 || err != nil {
		t.Fatal(left, err)
	}
	from.Before = func(string, string) error { return syscall.EIO }
	u := sums.Update{Hi: 1, Fill: sums.Bad}
	table.Set(u)
	table.Sync()
	finish(t, m)
	stateOf(open(to.Cut(rnd), stamp, false)).lostOf(t, want.with(u))
	table.Fold()
	if lost := stateOf(open(to.Cut(rnd), table.Stamp(), false)).lostOf(t, want.with(u)); lost > 0 {
		t.Errorf("after a fold on the new disk, %d sums are lost", lost)
	}
}

func TestTableThatIsClosedDuringAMoveKeepsItsFiles(t *testing.T) {
	from, want, stamp := used(seeded(t))
	table := open(from, stamp, false)
	m := table.MoveTo(sums.NewStore(sumstest.New(), "d"))
	defer m.Close()
	table.Set(sums.Update{Hi: 1, Fill: sums.Bad})
	table.Close()
	if m.Hold(t.Context()) {
		t.Error("the closed table was held")
	}
	if lost := stateOf(open(from, stamp, false)).lostOf(t, want); lost > 0 {
		t.Errorf("%d sums are lost", lost)
	}
}
