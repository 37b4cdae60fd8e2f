package mutants

// promising holds the rules by which a disk's space is promised once, and within its overcommit limit.
var promising = area{"blockrepl", []mutation{
	{"hold no promise for a running command", test("TestHoldCountsUntilItsCommandFailsOrDies"), edits{
		{"grant, err := g.Reservations.Take(key, c)", "grant, err := g.Reservations.Forecast(c.Volume).Take(c)"},
	}},
	{"forget a resize that the copy has not applied", test("TestResizeCountsBeforeTheCopyHasLearnedOfIt"), edits{
		{"c.Disk == e.disk && c.SizeBytes >= e.SizeBytes", "c.Disk == e.disk"},
	}},
	{"forget the data of a long resync", test("TestKeptEntryLastsUntilItsCopyIsComplete"), edits{
		{"e.kept && e.fills(c)", "e.kept && e.fills(c) && false"},
	}},
	{"rebuild without booking the space", test("TestRebuildAndOtherWorkNeverGetTheSameSpace"), edits{
		{"k.reservations.Take(key, spaceRequestOf(", "k.reservations.Forecast(c.ID()).Take(spaceRequestOf("},
	}},
	{"drain onto a disk that is smaller than the volume", test("TestThinVolumeGoesWhereAllOfItFits"), edits{
		{"case !q.Heal && d.tooSmall(q.SizeBytes):", "case false:"},
	}},
}}
