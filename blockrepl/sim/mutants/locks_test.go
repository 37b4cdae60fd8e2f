package mutants

// storing holds the rules by which log segments appear in order, and by which locked backups are locked and can be found.
var storing = area{"blockrepl/store/archive", []mutation{
	{"let a log segment overtake its predecessor", test("TestSegmentsAppearInOrderWhateverFails"), edits{
		{"turn = flying[len(flying)-1].wait", "turn = nil"},
	}},
	{"send the end of an upload before its turn", test("TestHeldUploadAppearsOnlyInItsTurn"), edits{
		{"h.send(heldBack(r))", "h.send(r)"},
	}},
	{"believe that an accepted upload has its lock", test("TestObjectIsLockedIfItsUploadCannotCarryTheLock"), edits{
		{"carried = carried && s.keepsLocks(ctx, name, want)", ""},
	}},
	{"keep quiet about an upload without a lock", test("TestUnlockedUploadIsReportedUntilItIsLocked"), edits{
		{"u.volumes[id] = v", ""},
	}},
	{"report the configured mode of a lock", test("TestRetainerReportsTheModeThatTheObjectsHave"), edits{
		{"r.weak = name", ""},
	}},
	{"believe an object's own time at any store", test("TestAsOfFindsVersionsWhoseLocksWereExtendedLater"), edits{
		{" && !earliest.After(p.at) {", " && !earliest.After(latest) {"},
	}},
	{"believe an object's own time at Ceph", test("TestAsOfRefusesAVersionThatOnlyItsWriterDates"), edits{
		{"if yes && earliest.IsZero() &&", "if false && earliest.IsZero() &&"},
	}},
	{"take empty pages of a listing for silence", test("TestListingPassesPagesOfDeleteMarkers"), edits{
		{"p.empty++\n\tp.moved()", "p.empty++"},
	}},
	{"forget the earlier moments of a cold manifest", test("TestBackupsGoOnAfterARestartWithColdObjects"), edits{
		{"h.Timelines = timelinesOf(", "_ = timelinesOf("},
	}},
}}
