package mutants

// absences holds the rules by which the cluster remembers its servers, and shows what is missing (N2, N5, N8).
var absences = area{"blockrepl", []mutation{
	{"omit an unreachable volume from the status", test("TestVolumeOfADeadServerIsUnreachable"), edits{
		{"overview.AddUnreachable(s, d.living(before, &q.Volumes))", ""},
	}},
	{"omit an unreachable volume from the list", test("TestVolumeOfADeadServerIsUnreachable"), edits{
		{"d.addUnreachable(&list, before, s)", "_ = before"},
	}},
	{"overlook a server that came back empty", test("TestServerWithoutItsDiskCreatesNoEmptyVolume"), edits{
		{"return m.Role != roster.Async && !m.Incarnation.IsZero()", "return false && m.Role != roster.Async && !m.Incarnation.IsZero()"},
	}},
	{"create a table's volume that the directory may know", test("TestServerWithoutItsDiskCreatesNoEmptyVolume"), edits{
		{"if len(r.awaited) > 0 {", "if false {"},
	}},
	{"bring a removed volume back by its table", test("TestSectionDoesNotBringBackAVolumeThatWasGivenUpOrRenamed/remove"), edits{
		{"v, had := t.Former(name)", `v, had := t.Former(name + "?")`},
	}},
	{"bring a retired server back by its table", test("TestNoSectionBringsARetiredServerBack"), edits{
		{"if e.State == directory.Retired {\n\t\t\tcontinue", "if e.State == directory.Retired && addrIn(sections, e.ID) == \"\" {\n\t\t\tcontinue"},
	}},
	{"retire a server without a majority", test("TestJoinAndRetireNeedAMajority"), edits{
		{"return s.change(ctx, id, register, func(e directory.Server) (directory.Server, error) {\n", "register.Force = true\n\treturn s.change(ctx, id, register, func(e directory.Server) (directory.Server, error) {\n"},
	}},
	{"count an emptied server into the majority that refills it", test("TestEmptiedServerVotesNoNameAway"), edits{
		{" && (n[Silent] == 0 || n[Silent]+n[Forgetful] <= half)", ""},
	}},
	{"give a volume to a server that is being retired", test("TestRetiredServerGetsNoPartInAVolume"), edits{
		{"return g.checkServers(t, c, now)", "return nil"},
	}},
	{"heal onto a server that is being retired", test("TestMoveWaitsForARetirementThatIsThenRefused"), edits{
		{"case slices.Contains(c.Members, o.Retire):", "case slices.Contains(c.Members, o.Retire) && !c.local:"},
	}},
	{"give a new server its vote before it has merged", test("TestNewServerVotesOnlyAfterItHasMerged"), edits{
		{" || e.Awaited() && !merged", ""},
	}},
}}
