package mutants

// jams holds the rules by which a slow link causes delays and nothing else.
var jams = area{"blockrepl", []mutation{
	{"count a jam against the peer", test("TestSlowLinkCausesNoFailover/the_largest_write"), edits{
		{"	if either {\n", "	if either && false {\n"},
	}},
	{"keep a jam from the server that causes it", test("TestSlowLinkCausesNoFailover/the_largest_write"), edits{
		{"	return inward\n", "	return inward && false\n"},
	}},
	{"close a link whose write is slow", test("TestLargestWriteOutlastsTheTimeoutOfALink"), edits{
		{"p.still = 0 // the peer receives", "// the peer receives"},
	}},
	{"read only under a lease that still lasts", test("TestReadsGoOnBehindAStandingQueue/master"), edits{
		{"if t < r.Lease() {", "if r.now < r.Lease() {"},
	}},
	{"ignore a late answer to a slave's reads", test("TestReadsGoOnBehindAStandingQueue/slave"), edits{
		{"	if late {\n\t\tq.lastAt = now\n", "	if late {\n\t\tq.round++\n\t\tq.lastAt = now\n"},
	}},
}}
