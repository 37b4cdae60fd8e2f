package mutants

// travel holds the rules that make a named bookmark as safe as its volume (B1, B2 and B4).
var travel = area{"blockrepl", []mutation{
	// B1: every copy gets the bookmarks.
	{"fetch no bookmark", test("TestBookmarksOutliveAllServersOfTheirVolume"), edits{
		{"k.startFetch(ctx, fetches, wants)", "_ = fetches"},
	}},
	{"end a drain before the bookmarks have arrived", test("TestDrainEndsOnlyWhenTheNewMemberHasTheBookmarks"), edits{
		{" || r.awaitsBookmarks() {", " {"},
	}},
	{"set the last content of a bookmark aside", test("TestReplacedServerHandsOverItsBookmarksBeforeItSetsItsCopyAside"), edits{
		{"needed := s.neededHere(); len(needed) > 0 {", "needed := s.neededHere(); false {"},
	}},
	{"resync the last holder of a bookmark", test("TestResyncWaitsForABookmarkThatOnlyItsServerHas"), edits{
		{"if r.spared.All &&", "if false &&"},
	}},
	{"revive a bookmark that has expired", test("TestListOfAnotherServerRevivesNothing"), edits{
		{"(!ours[b.Seq] || b.Held()) &&", "len(ours) >= 0 &&"},
	}},
	{"believe the list of a server that lags", test("TestOnlyAnUpToDateListCounts"), edits{
		{"r.Epoch == s.own().Epoch && r.Applied >= s.floor &&", "r.Epoch == s.own().Epoch &&"},
	}},
	{"save no old contents for an arriving bookmark", test("TestFetchedBookmarksKeepContentAndChangesThroughPowerCuts"), edits{
		{"		a.After = p.log.Load().Last().Seq\n", "		a.After = p.log.Load().Last().Seq + 1\n"},
	}},
	{"keep a damaged bookmark", test("TestDamagedBookmarkIsReadElsewhereAndFetchedAgain"), edits{
		{"v.p.suspect(parts[0].seq, err)", ""},
	}},

	{"compact a compared bookmark onto one that it skips", test("TestCompactionKeepsAComparedBookmarkThatArrivedOutOfOrder"), edits{
		{" && !skips(chain, o.Seq)", " && len(chain) >= 0"},
	}},
	{"take a redo for damage", test("TestBlockAheadOfItsSumDamagesNoBookmark"), edits{
		{"rec.Kind == record.KindTrim && !p.o.Image.Redoing() {", "rec.Kind == record.KindTrim {"},
	}},
	{"learn no hold from a peer", test("TestCopyLearnsTheHoldsThatItMissed"), edits{
		{"holds := p.bookmarks.newerHolds(named)", "holds := p.bookmarks.newerHolds(nil)"},
	}},

	// B2: a loss is reported.
	{"stay healthy without a bookmark", test("TestLostBookmarkIsReportedUntilItIsRemoved"), edits{
		{"t.State, next = client.StateDegraded, t.say", "next = t.say"},
	}},
	{"call a bookmark lost while its server is away", test("TestLostBookmarkIsReportedUntilItIsRemoved"), edits{
		{"w.lost = !b.Damaged && len(w.unsure) == 0", "w.lost = !b.Damaged"},
	}},
	{"forget a bookmark that was dropped for space", test("TestBookmarkDroppedForSpaceReturnsOnlyWhenThereIsSpace"), edits{
		{"			default:\n				p.bookmarks.miss(b)\n", ""},
	}},

	// B4: records before a resync.
	{"resync although a peer has the records", test("TestMasterBorrowsTheRecordsThatAReturningServerLacks"), edits{
		{"if !r.mayBorrow(p, at) {", "if true {"},
	}},
}}
