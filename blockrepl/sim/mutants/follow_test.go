package mutants

// following holds the rules by which a master, or a copy, moves to the only writer.
var following = area{"blockrepl", []mutation{
	{"follow one of several writers", test("TestMasterWaitsForTheEndOfALiveMigration"), edits{
		{"if len(f.writers) == 1 &&", "if len(f.writers) >= 1 &&"},
	}},
	{"miss a writer between two looks", test("TestEveryInterruptionRestartsTheWait"), edits{
		{"if only != m.writer || f.newest != m.newest {", "if only != m.writer {"},
	}},
	{"chase a tunnel", test("TestMasterGoesOnlyToAFitServerWithTheOnlyWriter/tunnel"), edits{
		{"case w.door.IsZero() || f.status.Config.Shared:", "case w.gen >= 0:"},
	}},
	{"hand over to a server that has just become slow", test("TestMasterGoesOnlyToAFitServerWithTheOnlyWriter/newly_slow"), edits{
		{"pace.Slow{Wait: p.Waits.Mean, Others: others}.Severe()", "pace.Slow{Others: others}.Severe()"},
	}},
	{"repeat a failed handover at once", test("TestFailedHandoversBackOff"), edits{
		{`obstacle == "" && m.handovers.holds(id, f.now) {`, "false {"},
	}},
	{"miss a crash between two looks", test("TestServerInACrashLoopIsTriedLessOften"), edits{
		{"p.Server == id && p.Admissions != admissions", "false"},
	}},
	{"fetch a copy back and forth", test("TestCopyGoesToTheWritersHostOnceADay"), edits{
		{"case m.requested != host && slices.Contains(r.Evicted, host) &&", "case false &&"},
	}},
	{"give up a zone for the writer", test("TestTowardNeverBringsMembersCloser"), edits{
		{"case gain < 0:", "case false:"},
	}},
	{"take balancing for the operator's promotion", test("TestMoveThatTheClientCarriesOutDoesNotPinTheMaster"), edits{
		{"PromoteRequest{DryRun: dryRun, Automatic: true}", "PromoteRequest{DryRun: dryRun}"},
	}},
	{"take a server's balancing for the operator's promotion", test("TestPromotingTheMasterKeepsItButBalancingDoesNot"), edits{
		{`url.Values{client.AutomaticParameter: {""}}`, "url.Values{}"},
	}},
	{"balance a master away from its writer", test("TestBalanceLeavesAMasterAtItsWriter"), edits{
		{` && v.MasterStays == "" {`, " {"},
	}},
}}
