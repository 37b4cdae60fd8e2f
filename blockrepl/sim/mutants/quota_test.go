package mutants

// quotas holds rules N9, N10, N13 and N14 of the directory, and a project's bound for retained data.
var quotas = area{"blockrepl", []mutation{
	{"change the projects without a promise of the majority", test("TestListOfAMinorityNeverDisplacesALaterCommand"), edits{
		{"d.commit(ctx, r.Force, nil, keys, kind.Promises(ballot, settings))", "ctx.Err()"},
	}},
	{"let two commands win one ballot number", test("TestEveryKindSurvivesPartitions"), edits{
		{"if p.Number == o.Number && p.Token != o.Token {", "if false {"},
	}},
	{"accept an entry that was deleted", test("TestAbsentServerBringsNoDeletedEntryBack"), edits{
		{" || next.isObsolete(e) {", " {"},
	}},
	{"judge a quota by the own directory", test("TestReservationSeesARivalThatCameAfterItsFirstCheck"), edits{
		{"	if err := l.Directory.CatchUp(ctx, force); err != nil {\n		return err\n	}\n	return l.CheckRoom", "	if err := ctx.Err(); err != nil {\n		return err\n	}\n	return l.CheckRoom"},
	}},
	{"leave a granted resize out of the volume's charge", test("TestGrantOfALostMasterCountsUntilTheNextMasterGivesItBack"), edits{
		{"max(charge.SizeBytes, g.SizeBytes)", "max(charge.SizeBytes, 0)"},
	}},
	{"hold no project to its bound", test("TestOneTeamCannotHarmAnother"), edits{
		{"a.BoundBytes > 0 && bytes > a.BoundBytes", "false"},
	}},
}}
