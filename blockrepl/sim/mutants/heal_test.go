package mutants

// healing holds the rules by which a volume gets a new member in time, or its status names the obstacle.
var healing = area{"blockrepl", []mutation{
	// The time out of sync.
	{"replace no member that is connected", test("TestCopyIsSparedWhileItsResyncAdvances"), edits{
		{`if m.Trouble == "" && m.Stalled >= f.MinGrace {`, "if false {"},
	}},
	{"believe in each return of a crashing server", test("TestCopyIsSparedWhileItsResyncAdvances"), edits{
		{"return a.relapses >= relapsesMax", "return false"},
	}},
	{"replace a copy whose resync advances", test("TestCopyIsSparedWhileItsResyncAdvances"), edits{
		{"g.at = max(g.at, server.worked)", ""},
	}},
	{"forget absences at a restart", test("TestRestartsOfTheMastersDoNotPutOffHealing/dead"), edits{
		{"func (h *Healer) adoptLocked(now time.Duration, all Absences) {", "func (h *Healer) adoptLocked(now time.Duration, all Absences) {\nreturn"},
	}},
	{"count an old death towards an outage", test("TestServerThatDiedLongAgoIsPartOfNoOutageAfterARestart"), edits{
		{"p.since = min(p.since, now-d)", "_ = d"},
	}},
	{"end a witness's absence at once", test("TestMemberInACrashLoopIsReplaced/witness"), edits{
		{"p.Role == roster.Witness && p.For < stay &&", "false && p.For < stay &&"},
	}},
	{"miss a moment in sync", test("TestMomentInSyncEndsAnAbsence"), edits{
		{"|| p.Admissions > a.admissions", ""},
	}},

	// The new member.
	{"skip the test write", test("TestOnlySpareWithAHangingDiskIsNamed"), edits{
		{"range []string{h.JournalHome(), h.ImageDir()} {", "range []string{} {"},
	}},
	{"wait for ever for a stalled new member", test("TestSpareThatFailsDuringAMoveIsReplaced/hangs"), edits{
		{"|| to.Stalled >= f.patience(to)", ""},
	}},
	{"choose a failed server again", test("TestServerThatStalledAMoveComesLast"), edits{
		{"if trusted[i].Avoid {", "if false {"},
	}},
	{"never give the copy to the witness", test("TestWitnessBecomesTheCopyIfNoOtherServerFits"), edits{
		{"if !errors.As(err, &none) || q.Witness {", "if !errors.As(err, &none) || true {"},
	}},
	{"cost a witness its vote when it becomes a copy", test("TestWitnessBecomesTheCopyIfNoOtherServerFits"), edits{
		{"start.Hard.DistrustReason = cmp.Or(start.Hard.DistrustReason, start.DistrustReason)", ""},
	}},
	{"make a copy in sync the witness", test("TestOnlyACopyOutOfSyncSwapsWithTheWitness"), edits{
		{"from.Role == Copy && !r.HasInSync(from.ID):", "from.Role == Copy:"},
	}},
	{"count a former copy against its own volume", test("TestFormerCopyIsReusedOrNamed"), edits{
		{"return s.imageBytes(&e)", "return 0 * s.imageBytes(&e)"},
	}},
	{"call an emptied server full for ever", test("TestServerThatWasEmptiedForAFullDiskTakesVolumesAgain"), edits{
		{"return err != nil || free < d.Need", "return err != nil || free >= 0"},
	}},
	{"reject a roster that names a retired server", test("TestVolumeHealsAfterItsLostServerWasRetired"), edits{
		{"known[o.ID] = true", "_ = o"},
	}},

	// The last copy of something.
	{"drop a volume whose table is gone", test("TestVolumeOutlivesItsSection"), edits{
		{"s.withoutSections(made)", "s.withoutSections(nil)"},
	}},
}}
