package epochs

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A server with replaced data may reuse an epoch that no reachable peer remembers. The epoch records
// distinguish the two.
func TestTwoMastershipsOfOneEpochAreDistinguished(t *testing.T) {
	a := record.MustServerID("a")
	line := func(sum uint64) []wire.EpochStart {
		return []wire.EpochStart{
			{Epoch: record.Epoch{Counter: 1, Server: a}, First: record.Pos{Seq: 1, Sum: 7}},
			{Epoch: record.Epoch{Counter: 4, Server: a}, First: record.Pos{Seq: 9, Sum: sum}},
		}
	}
	if got := Common(Journal{line(100), 20}, Journal{line(200), 20}); got != 8 {
		t.Errorf("number %d is common, want 8, the last before the two", got)
	}
	if got := Common(Journal{line(100), 20}, Journal{line(100), 15}); got != 15 {
		t.Errorf("number %d is common in one past, want 15", got)
	}
}

// Two servers are split only if one would have to cut records that its side may have committed.
func TestSplitBrainNeedsARecordThatTheOtherSideLacks(t *testing.T) {
	a, b, c := roster.Server{ID: record.MustServerID("a")}, roster.Server{ID: record.MustServerID("b")}, roster.Server{ID: record.MustServerID("c")}
	first := wire.EpochStart{Epoch: record.Epoch{Counter: 1, Server: a.ID}, First: record.Pos{Seq: 1, Sum: 1}}
	next := wire.EpochStart{Epoch: record.Epoch{Counter: 2, Server: b.ID}, First: record.Pos{Seq: 9, Sum: 2}}
	for _, tc := range []struct {
		name      string
		self      roster.Server   // of the older side
		inSync    []roster.Server // by the older roster
		last, end record.Seq      // of the older journal and the newer one
		committed record.Seq      // of the older one, as far as it knows
		overruled record.Epoch
		want      bool
	}{
		{"the older side continued without who was forced", a, []roster.Server{a}, 12, 20, 8, record.Epoch{}, true},
		{"it has nothing that the other lacks", a, []roster.Server{a}, 8, 20, 8, record.Epoch{}, false},
		{"the other has not got as far", a, []roster.Server{a}, 12, 7, 8, record.Epoch{}, false},
		{"who was forced has all that was committed", a, []roster.Server{a, b}, 12, 20, 8, record.Epoch{}, false},
		{"who was forced has lost what was committed", a, []roster.Server{a, b}, 12, 20, 10, record.Epoch{}, true},
		{"the operator gave the older side up", a, []roster.Server{a}, 12, 20, 12, first.Epoch, false},
		{"a witness that voted for the older side", c, []roster.Server{a}, 0, 20, 0, record.Epoch{}, true},
		{"a witness that knows who was forced to be in sync", c, []roster.Server{a, b}, 0, 20, 0, record.Epoch{}, false},
		{"a copy that lags behind the older side", c, []roster.Server{a}, 8, 20, 8, record.Epoch{}, true},
		{"a copy whose side was given up", c, []roster.Server{a}, 8, 20, 8, first.Epoch, false},
	} {
		members := []roster.Member{{Server: a, Role: roster.Copy, Votes: true}, {Server: b, Role: roster.Copy, Votes: true}}
		base := roster.Roster{Epoch: first.Epoch, Number: 1, Members: members, InSync: []roster.Server{a, b}}
		old := wire.State{Roster: base}
		old.Number, old.InSync = 2, tc.inSync
		young := wire.State{Roster: roster.Force(next.Epoch, b, base, 7)}
		young.Overruled = tc.overruled
		x, y := &Side{tc.self, &old, old.Epoch, Journal{[]wire.EpochStart{first}, tc.last}, tc.committed}, &Side{b, &young, young.Epoch, Journal{[]wire.EpochStart{first, next}, tc.end}, 0}
		if Parted(x, y) != tc.want || Parted(y, x) != tc.want {
			t.Errorf("%s: split brain is %v and, from the other side, %v; want %v", tc.name, Parted(x, y), Parted(y, x), tc.want)
		}
	}
}

// Regression: a server accepted the roster that overruled its writes, and met the next master before it had
// followed the first. It then refused both forever.
func TestOverruledSideWithNewerRosterIsNotASplitBrain(t *testing.T) {
	a, b := roster.Server{ID: record.MustServerID("a")}, roster.Server{ID: record.MustServerID("b")}
	epoch := func(n uint64, s roster.Server) record.Epoch { return record.Epoch{Counter: n, Server: s.ID} }
	line := func(e record.Epoch, first record.Seq) wire.EpochStart {
		return wire.EpochStart{Epoch: e, First: record.Pos{Seq: first}}
	}
	kept := roster.Roster{Epoch: epoch(3, b), Number: 1, Members: []roster.Member{{Server: a, Role: roster.Copy}, {Server: b, Role: roster.Copy, Votes: true}}, InSync: []roster.Server{b}, Overruled: epoch(2, a)}
	next := kept
	next.Epoch = epoch(4, b)
	first := line(epoch(1, b), 1)
	givenUp := &Side{a, &wire.State{Roster: kept}, epoch(2, a), Journal{[]wire.EpochStart{first, line(epoch(2, a), 9)}, 16}, 16}
	master := &Side{b, &wire.State{Roster: next}, epoch(4, b), Journal{[]wire.EpochStart{first, line(epoch(3, b), 9), line(epoch(4, b), 20)}, 41}, 41}
	if Parted(givenUp, master) || Parted(master, givenUp) {
		t.Error("a server whose writes the operator gave up is called another side by the master after the next")
	}
	givenUp.Following = epoch(3, a)
	if !Parted(givenUp, master) {
		t.Error("a server with committed writes that nobody gave up is not called another side")
	}
}

// Regression: an old copy of a disk accepted the newest roster, and was reported as a split brain once the
// master was forced to lead alone.
func TestOldCopyWithANewRosterIsNotASplitBrain(t *testing.T) {
	a, b := roster.Server{ID: record.MustServerID("a")}, roster.Server{ID: record.MustServerID("b")}
	epoch := func(n uint64) record.Epoch { return record.Epoch{Counter: n, Server: a.ID} }
	line := func(n uint64, first record.Seq) wire.EpochStart {
		return wire.EpochStart{Epoch: epoch(n), First: record.Pos{Seq: first}}
	}
	both := roster.Roster{Epoch: epoch(4), Number: 1, Members: []roster.Member{{Server: a, Role: roster.Copy, Votes: true}, {Server: b, Role: roster.Copy, Votes: true}}, InSync: []roster.Server{a, b}}
	old := &Side{b, &wire.State{Roster: both}, epoch(3), Journal{[]wire.EpochStart{line(3, 19)}, 26}, 26}
	master := &Side{a, &wire.State{Roster: roster.Force(epoch(6), a, both, 1)}, epoch(6), Journal{[]wire.EpochStart{line(4, 27), line(6, 28)}, 28}, 28}
	if Parted(old, master) {
		t.Error("a copy from before all lines of the master's history is called another side")
	}
	old.Following, old.Journal = epoch(4), Journal{[]wire.EpochStart{line(4, 27)}, 40}
	master.State.Forks[0].Server, master.State.Forks[0].Number = roster.Server{ID: record.MustServerID("c")}, 0
	if !Parted(old, master) {
		t.Error("a server that continued in epoch 4 is not called another side")
	}
}

func TestCurrentRosterWithOldJournalIsNotASplitBrain(t *testing.T) {
	a, b, c := roster.Server{ID: record.MustServerID("a")}, roster.Server{ID: record.MustServerID("b")}, roster.Server{ID: record.MustServerID("c")}
	epoch := func(n uint64, s roster.Server) record.Epoch { return record.Epoch{Counter: n, Server: s.ID} }
	line := func(e record.Epoch, first record.Seq) wire.EpochStart {
		return wire.EpochStart{Epoch: e, First: record.Pos{Seq: first}}
	}
	members := []roster.Member{{Server: a, Role: roster.Copy, Votes: true}, {Server: b, Role: roster.Copy, Votes: true}, {Server: c, Role: roster.Copy, Votes: true}}
	kept := roster.Force(epoch(3, b), b, roster.Roster{Epoch: epoch(1, a), Number: 1, Members: members, InSync: []roster.Server{a, b, c}}, 7)
	next := kept
	next.Epoch = epoch(4, b)
	slave := &Side{a, &wire.State{Roster: kept}, epoch(3, b), Journal{[]wire.EpochStart{line(epoch(1, a), 1), line(epoch(3, b), 14)}, 16}, 16}
	late := &Side{c, &wire.State{Roster: next}, epoch(1, a), Journal{[]wire.EpochStart{line(epoch(1, a), 1)}, 15}, 15}
	if Parted(slave, late) || Parted(late, slave) {
		t.Error("a server that accepted the newest roster is called another side for the journal that it has yet to cut")
	}
	late.Following = epoch(4, b) // had it followed, its journal would prove that its side lacks the other's commits
	if !Parted(slave, late) {
		t.Error("a server whose side lacks committed records is not called another side")
	}
}

// A master that had pruned its epoch list took such a witness for an old copy and refused `resolve`, while the
// witness still rejected its roster.
func TestWitnessStaysSplitAfterEpochsArePruned(t *testing.T) {
	server := func(id string) roster.Server { return roster.Server{ID: record.MustServerID(id)} }
	a, b, c := server("a"), server("b"), server("c")
	both := roster.Roster{Epoch: record.Epoch{Counter: 1, Server: a.ID}, Number: 1, InSync: []roster.Server{a, b}, Members: []roster.Member{
		{Server: a, Role: roster.Copy, Votes: true}, {Server: b, Role: roster.Copy, Votes: true}, {Server: c, Role: roster.Witness, Votes: true},
	}}
	withoutB := both
	withoutB.Number, withoutB.InSync = 2, []roster.Server{a}
	forced := roster.Force(record.Epoch{Counter: 2, Server: b.ID}, b, both, 1)
	master := &Side{b, &wire.State{Roster: forced}, forced.Epoch, Journal{[]wire.EpochStart{{Epoch: forced.Epoch, First: record.Pos{Seq: 14}}}, 20}, 20}
	for _, own := range []roster.Roster{both, withoutB} {
		register := roster.Register{Promised: own.Epoch, Accepted: own}
		rejects := register.Accept(c, &forced, true) != nil
		if got := Parted(&Side{Server: c, State: &wire.State{Roster: own}, Following: own.Epoch}, master); got != rejects {
			t.Errorf("roster %d: split brain is %v, but the witness rejects the master's roster: %v", own.Number, got, rejects)
		}
	}
}

func TestOnlyRecordsLeadFromAPointOrAList(t *testing.T) {
	start := func(counter uint64, server string, first record.Seq) wire.EpochStart {
		return wire.EpochStart{Epoch: record.Epoch{Counter: counter, Server: record.MustServerID(server)}, First: record.Pos{Seq: first}}
	}
	one, elected, other, alone := start(1, "a", 1), start(2, "b", 10), start(2, "b", 10), start(2, "a", 10)
	other.Forced = true
	alone.Forced = true
	lost := alone
	lost.Loss = true
	type list = []wire.EpochStart
	for what, c := range map[string]struct {
		theirs             list
		continues, extends bool
	}{
		"the same":                 {list{one}, true, true},
		"an election":              {list{one, elected}, true, true},
		"the same master, alone":   {list{one, alone}, true, true},
		"another master, by force": {list{one, other}, true, false},
		"an accepted loss":         {list{one, lost}, false, false},
		"a fork before the point":  {list{one, start(2, "b", 5)}, false, true},
		"pruned":                   {list{elected}, false, false},
	} {
		if got := Continues(c.theirs, Point{one.Epoch, 7}); got != c.continues {
			t.Errorf("%s: Continues is %v", what, got)
		}
		if got := Extends(list{one}, c.theirs); got != c.extends {
			t.Errorf("%s: Extends is %v", what, got)
		}
	}
	if Extends(list{one, other}, list{one, start(3, "a", 12)}) || Continues(list{one}, Point{}) {
		t.Error("an abandoned epoch, or no point at all, is continued")
	}
}
