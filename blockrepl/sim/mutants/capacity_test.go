package mutants

// promising holds the rules by which commands keep to a disk's overcommit limit.
var promising = area{"blockrepl", []mutation{
	{"hold no promise for a running command", test("TestHoldCountsUntilItsCommandFailsOrDies"), edits{
		{`d.Name != "" && limited; !a.Held`, `d.Name != "" && limited && false; !a.Held`},
	}},
	{"forget a resize that the copy has not applied", test("TestResizeCountsBeforeTheCopyHasLearnedOfIt"), edits{
		{"h.kept && (!runs || c.SizeBytes >= h.SizeBytes)", "h.kept && (!runs || c.SizeBytes >= 0)"},
	}},
}}
