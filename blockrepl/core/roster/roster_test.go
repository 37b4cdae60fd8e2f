package roster

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/journal/record"
)

// TestNothingCommittedIsLostInAnyOrderOfSteps plays random schedules of small clusters.
func TestNothingCommittedIsLostInAnyOrderOfSteps(t *testing.T) {
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	for _, b := range plays {
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			most, served := 5000, 0
			if testing.Short() {
				most = 500
			}
			for i := range most {
				p := newPlay(b, rand.New(rand.NewPCG(seed, uint64(i))))
				if p.run(150) != "" {
					t.Fatalf("schedule %d of seed %d:\n%v", i, seed, p)
				}
				if p.epochs[0].epoch.Less(p.served) {
					served++
				}
			}
			if served < most/20 {
				t.Errorf("only in %d of %d schedules another master served; these try too little", served, most)
			}
		})
	}
}

// A server unaware of c's exclusion would follow a forced c and cut the records committed without it. Random
// schedules rarely reach this case.
func TestChangeIsInForceWhenAllInSyncHaveAcceptedIt(t *testing.T) {
	var s []Server
	first := Roster{Epoch: record.Epoch{Counter: 1, Server: record.MustServerID("a")}, Number: 1}
	for _, id := range []string{"a", "b", "c"} {
		s = append(s, Server{record.MustServerID(id), record.Incarnation{1}})
		first.Members = append(first.Members, Member{s[len(s)-1], Copy, true})
	}
	a, b, c := s[0], s[1], s[2]
	first.InSync = s
	lead := Lead(a, first)
	for _, by := range s {
		lead.Accepted(by, 1)
	}
	without := first
	without.InSync = []Server{a, b}
	if _, err := lead.Propose(without, nil); err != nil {
		t.Fatal(err)
	}
	lead.Accepted(a, 2)
	lead.Accepted(c, 2)
	if r, _ := lead.InForce(); r.Number != 1 || !slices.Contains(lead.WaitsFor(), c) {
		t.Errorf("roster %d is in force before b has accepted it, and writes wait for %v", r.Number, lead.WaitsFor())
	}
	lead.Accepted(b, 2)
	if r, _ := lead.InForce(); r.Number != 2 || slices.Contains(lead.WaitsFor(), c) {
		t.Errorf("roster %d is in force after all have accepted the second, and writes wait for %v", r.Number, lead.WaitsFor())
	}
}

// Regression: a server was removed, and the others forked and pruned their older forks. When it was added
// again, it reported a false split brain.
func TestServerRemovedBeforeAForkCanFollow(t *testing.T) {
	a, b := Server{record.MustServerID("a"), record.Incarnation{1}}, Server{record.MustServerID("b"), record.Incarnation{1}}
	epoch := func(n uint64, s Server) record.Epoch { return record.Epoch{Counter: n, Server: s.ID} }
	first := Roster{Epoch: epoch(1, a), Number: 1, Members: []Member{{a, Copy, true}, {b, Copy, true}}, InSync: []Server{a, b}}
	alone := Force(epoch(2, a), a, first, 1)
	both := alone
	both.Number, both.Members, both.InSync = 2, first.Members, first.InSync

	forced := Force(epoch(3, b), b, both, 2)
	forced.Members = slices.DeleteFunc(slices.Clone(forced.Members), func(m Member) bool { return m.Server == a })
	lead := Lead(b, forced)
	lead.Accepted(b, forced.Number)
	next, err := lead.Propose(lead.Newest(), nil)
	if err != nil {
		t.Fatal(err)
	}
	if !Follows(a, &both, &next, false) {
		t.Errorf("a server with the forks %v does not follow one with %v", both.Forks, next.Forks)
	}
}

// The master stops waiting for a replaced incarnation. If the operator restores its data directory, it votes
// again.
func TestRestoredIncarnationVotesAgain(t *testing.T) {
	a, b := Server{ID: record.MustServerID("a")}, Server{ID: record.MustServerID("b")}
	l := Lead(a, Roster{Number: 1, Members: []Member{{a, Copy, true}, {b, Copy, true}}, InSync: []Server{a}})
	l.Accepted(a, 1)
	want := func(in bool) {
		t.Helper()
		if _, ok := l.InForce(); ok != in {
			t.Errorf("in force: %v, want %v", ok, in)
		}
	}
	want(false)
	l.Gone(b)
	want(true)
	l.Back(b)
	want(false)
	l.Accepted(b, 1)
	want(true)
}
