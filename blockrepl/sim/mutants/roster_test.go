package mutants

// roster holds the rules by which servers agree on the master and the in-sync set.
var roster = area{"blockrepl/core/roster", []mutation{
	{"accept without a promise", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"g.Promised = r.Epoch", ""},
		{"func (g *Register) Takes(e record.Epoch) bool {", "func (g *Register) Takes(e record.Epoch) bool {\nreturn !e.Less(g.Promised)"},
	}},
	{"take records after a newer promise", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"func (g *Register) Takes(e record.Epoch) bool {", "func (g *Register) Takes(e record.Epoch) bool {\nreturn true"},
	}},
	{"take records before a roster", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"func (g *Register) Takes(e record.Epoch) bool {", "func (g *Register) Takes(e record.Epoch) bool {\nreturn !e.Less(g.Promised)"},
	}},
	{"give a new member its vote while a voter is down", test("TestMoveNeverWeakensAVolume"), edits{
		{"case allUp && target.Role == Copy:", "case target.Role == Copy:"},
	}},
	{"remove a live copy before its successor is in sync", test("TestMoveNeverWeakensAVolume"), edits{
		{".evict(from.ID), !fromUp", ".evict(from.ID), true"},
	}},
	{"begin under a lease", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"if leased {", "if false {"},
	}},
	{"forget the forks that a removed server may need", test("TestServerRemovedBeforeAForkCanFollow"), edits{
		{"if len(r.Forks) > forksKept && l.agreed() {\n\t\tr.Forks = r.Forks[len(r.Forks)-forksKept:]", "if len(r.Forks) > 1 && l.agreed() {\n\t\tr.Forks = r.Forks[len(r.Forks)-1:]"},
	}},
	{"leave a fork", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"!slices.Equal(a, b[:n]):\n\t\treturn false", "!slices.Equal(a, b[:n]):\n\t\treturn len(b) < n && slices.Equal(b, a[:len(b)])"},
	}},
	{"follow any fork", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"return slices.Contains(own.InSync, f.Server) || own.Compare(&base) <= 0", "return true\nreturn slices.Contains(own.InSync, f.Server) || own.Compare(&base) <= 0"},
	}},
	{"judge a fork by the journal out of sync", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"case whole && slices.Contains(own.InSync, self):", "case whole:"},
	}},
	{"ask the voters that the candidate knows", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"c.newest = accepted", "accepted.Members = c.newest.Members; c.newest = accepted"},
	}},
	{"lead out of sync", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"if !slices.Contains(r.InSync, c.self) {\n\t\treturn Roster{}, ErrNotInSync", "if false {\n\t\treturn Roster{}, ErrNotInSync"},
	}},
	{"wait for who did not promise", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"r.InSync = slices.DeleteFunc(slices.Clone(r.InSync), func(s Server) bool { return !slices.Contains(c.promised, s) })", ""},
	}},
	{"count a roster before it is accepted", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"func (l *Leader) inForce(p *proposal) bool {", "func (l *Leader) inForce(p *proposal) bool {\nreturn true"},
	}},
	{"change the set before its members have accepted", test("TestChangeIsInForceWhenAllInSyncHaveAcceptedIt"), edits{
		{"&& within(p.InSync, p.accepted)", ""},
	}},
	{"count who is gone", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"func (l *Leader) unanimous(p *proposal) bool {", "func (l *Leader) unanimous(p *proposal) bool {\nreturn p.hasMajority(slices.Concat(p.accepted, l.gone))"},
	}},
	{"let a server join that lacks records", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"if !has(s) {\n\t\t\treturn Roster{}, ErrBehind", "if !has(s) && false {\n\t\t\treturn Roster{}, ErrBehind"},
	}},
	{"replace a voter in one step", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"case changed > 1:", "case false:"},
	}},
	{"change voters one after the other", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"case changed > 0 && !l.Settled():", "case false:"},
	}},
	{"commit by the newest set alone", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"range l.proposals[i].InSync {", "range l.proposals[max(i, len(l.proposals)-1)].InSync {"},
	}},
	{"commit by the old set alone", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"range l.proposals[i].InSync {", "range l.proposals[min(i, 0)].InSync {"},
	}},
}}

// rosterUse holds the rules that the roster's caller must keep, as modeled by its test.
var rosterUse = area{"blockrepl/core/roster/play_test.go", []mutation{
	{"keep the incarnation of a lost disk", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"again.Incarnation[0]++", ""},
	}},
	{"force who is out of sync", test("TestNothingCommittedIsLostInAnyOrderOfSteps"), edits{
		{"if !slices.Contains(own.InSync, s.Server) || p.leased(s) || !p.promise(s, e) {", "if p.leased(s) || !p.promise(s, e) {"},
	}},
}}
