package mutants

// walls holds promise 16: nobody sees or changes a volume outside their projects.
var walls = area{"blockrepl", []mutation{
	{"find a volume's project by a former name", test("TestWalls"), edits{
		{"return id, t.ProjectOf(name, id), nil", "return id, t.ProjectOf(name, record.VolumeID{}), nil"},
	}},
	{"find a volume's project by the name beside its uuid", test("TestWalls"), edits{
		{`	return t.ProjectOf("", id), nil`, `	return t.ProjectOf(n.Name, record.VolumeID{}), nil`},
	}},
	{"list a removed volume for the project that has its name now", test("TestWalls"), edits{
		{`!v.Copy && w.has("", v.UUID)`, `!v.Copy && w.HasName(v.Name)`},
	}},
	{"end a page at a foreign uuid", test("TestWalls"), edits{
		{"limit: client.PageMax, scope: scope}", "limit: client.PageMax}"},
	}},
	{"plan the restore of a foreign backup that is named by its uuid", test("TestWalls"), edits{
		{"if !scope.Limited() && !errors.Is(err, objstore.ErrMissing) {", "if !errors.Is(err, objstore.ErrMissing) {"},
	}},
	{"let an operator remove a volume despite an admin's hold", test("TestAdminsHoldBindsAnOperator"), edits{
		{"l.CheckHolds != nil && d.State == directory.Living", "l.CheckHolds != nil && d.State != directory.Living"},
	}},
	{"let an operator's hold replace an admin's", test("TestAdminsHoldBindsAnOperator"), edits{
		{"(b.AdminHeld || pointintime.HoldsAsAdmin(ctx))", "pointintime.HoldsAsAdmin(ctx)"},
	}},
	{"publish each template to all projects", test("TestOperatorClonesOnlyAPublishedSnapshot"), edits{
		{"len(m.Projects) == 0 && hasAny", "hasAny"},
	}},
	{"publish a restored template to all, if its projects are gone", test("TestTemplatesSurviveADisaster"), edits{
		{"len(m.Projects) > 0 && len(q.Projects) == 0", "len(m.Projects) < 0"},
	}},
	{"show the restore job of another project", test("TestWalls"), edits{
		{"return !maySee(reader, o.Operator) })", "return !maySee(reader, reader) })"},
	}},
	{"run an operator's restore job with the rights of the server", test("TestOperatorRestoresOnlyWithinTheProject"), edits{
		{"return access.With(ctx, *o.Operator)", "return access.With(ctx, access.OfServer(self.String()))"},
	}},
}}
