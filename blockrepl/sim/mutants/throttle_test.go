package mutants

// buckets holds the rules by which a limit is divided.
var buckets = area{"blockrepl/core/bucket", []mutation{
	{"give an idle connection's tokens to nobody", test("TestIdleAccountReturnsItsTokens"), edits{
		{"b.Deposit(a.credit)", ""},
	}},
}}

// throttling holds the rules of a volume's limits.
var throttling = area{"blockrepl/link/throttle", []mutation{
	{"grant every server the whole limit", test("TestClientsOfAllServersShareOneLimitEqually"), edits{
		{"g.bucket.Borrows = g.hasLender() &&", "g.bucket.Borrows = false &&"},
	}},
	{"wait for the tokens of a silent master", test("TestServerWithoutMasterLimitsItsClientsAloneUntilThatIsBack"), edits{
		{" && !g.unlinked && !g.overdue(now)", " && !g.unlinked"},
	}},
	{"make a client's probe wait for the limit", test("TestProbeOfAClientDoesNotWait"), edits{
		{"bytes <= probeBytes)", "false)"},
	}},
	{"hold a request beyond the io timeout", test("TestNoConnectionWaitsForTheWholeIOTimeout"), edits{
		{"o.IOTimeout * 3 / 4", "0"},
	}},
}}

// pacing holds the rules of copiers.
var pacing = area{"blockrepl/base/pacer", []mutation{
	{"copy without a rest beside clients", test("TestCopiersYieldToAQuietNeighbour"), edits{
		{"return min(use*(2*rivals+1), 2*outrankedParts*equals-1)", "return 0"},
	}},
	{"rest as long for a light client as for a steady one", test("TestCopierTakesWhatClientsLeave"), edits{
		{"perSecond*took.Seconds()-lightPerStep", "n.requests()*1e9"},
	}},
	{"rest for a client that has time to spare", test("TestLightClientCostsNoPauseAndNoWindow"), edits{
		{"took.Seconds()-lightPerStep)", "took.Seconds())"},
	}},
	{"keep the smallest window beside a light client", test("TestLightClientCostsNoPauseAndNoWindow"), edits{
		{"return min(max(free, timeSliceGoal), lightGoal)", "return min(max(free, timeSliceGoal), timeSliceGoal)"},
	}},
	{"ignore a copier of a higher rank", test("TestLowerRankGetsOnlyItsShare"), edits{
		{"n.outranked = true", ""},
	}},
}}
