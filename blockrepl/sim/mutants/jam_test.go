package mutants

// jams holds the rules by which a slow link causes delays and nothing else.
var jams = area{"blockrepl", []mutation{
	{"send a long frame whole", test("TestVotesAndSmallWritesOvertakeALargeWrite"), edits{
		{"case f.bytes > piece:", "case false:"},
	}},
	{"fill the socket", test("TestVotesAndSmallWritesOvertakeALargeWrite"), edits{
		{"	w.unsent.limit(piece / 2)\n", ""},
	}},
	{"let a status overtake its volume's forwarded writes", test("TestVotesAndSmallWritesOvertakeALargeWrite"), edits{
		{"kind == noFlow && staysBehindForwards(msg) &&", "false &&"},
	}},
	{"number a write that the links have refused", test("replica.TestScripts/rule15_window"), edits{
		{"return !r.master.linkWait.waits", "return true"},
	}},
	{"count a queued record against its slave", test("replica.TestScripts/rule15_window"), edits{
		{"		p.progressAt = r.now\n		p.stalledSince = 0\n		p.probation.Excuse", "		p.probation.Excuse"},
	}},
	{"excuse a hung disk by queued records", test("replica.TestScripts/rule15_window"), edits{
		{"if len(r.storing) == 0 && r.hungSince == 0 && !r.slave.full {", "if true {"},
	}},
	{"stand against a candidate whose records are queued", test("replica.TestScripts/rule15_window"), edits{
		{"m.Epoch == r.hard.Promised:\n		r.promisedAt = r.now", "m.Epoch == r.hard.Promised:"},
	}},
	{"hold a window for a volume that hangs", test("TestRoomThatIsNotUsedGoesToTheNextSender"), edits{
		{"if p.stale {", "if false {"},
	}},
	{"read only under a lease that still lasts", test("TestReadsGoOnBehindAStandingQueue/master"), edits{
		{"if t < r.Lease() {", "if r.now < r.Lease() {"},
	}},
	{"ignore a late answer to a slave's reads", test("TestReadsGoOnBehindAStandingQueue/slave"), edits{
		{"	if late {\n\t\tq.lastAt = now\n", "	if late {\n\t\tq.round++\n\t\tq.lastAt = now\n"},
	}},
}}
