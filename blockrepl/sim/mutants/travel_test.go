package mutants

// snapshotTransfer holds the rules that make a named snapshot as safe as its volume (B1, B2 and B4).
var snapshotTransfer = area{"blockrepl", []mutation{
	// B1: every copy gets the snapshots.
	{"fetch no snapshot", test("TestSnapshotsOutliveAllServersOfTheirVolume"), edits{
		{"k.startFetch(wants)", ""},
	}},
	{"end a drain before the snapshots have arrived", test("TestDrainEndsOnlyWhenTheNewMemberHasTheSnapshots"), edits{
		{" || r.awaitsSnapshots() {", " {"},
	}},
	{"set the last content of a snapshot aside", test("TestReplacedServerHandsOverItsSnapshotsBeforeItSetsItsCopyAside"), edits{
		{"needed := neededIn(s); len(needed) > 0 {", "needed := neededIn(s); false {"},
	}},
	{"resync the last holder of a snapshot", test("TestResyncWaitsForASnapshotThatOnlyItsServerHas"), edits{
		{"if r.isSpared(p) {", "if false {"},
	}},
	{"give up a named snapshot for a resync", test("TestResyncOfTheSecondCopyWaitsUntilAPersonRemovesTheSnapshot"), edits{
		{"if len(lacked) == 0 && !own.ListUnknown {", "if true {"},
	}},
	{"resync without the list of snapshots", test("TestResyncedCopyKnowsWhatItLacksBeforeItIsInSync"), edits{
		{"r.v.snapshotTransfers.LearnList(ctx)", ""},
	}},
	{"drop the backups of snapshots whose list is unknown", test("TestDescriptionKeepsTheSnapshotsWhileTheirListIsUnknown"), edits{
		{"store != nil && store.ListUnknown() ||", "store != nil && false ||"},
	}},
	{"retire the holder of an unlisted snapshot unasked", test("TestReplacedHolderNeedsAFlagForItsRetirementWhileTheListIsUnknown"), edits{
		{"OnlyOn: slices.Concat(servers, keepers),", "OnlyOn: slices.Concat(servers, keepers[:0]),"},
	}},
	{"resync two holders that rely on each other", test("TestTwoHoldersDoNotRelyOnEachOther"), edits{
		{"return id == s.roster.InSync[i].ID", "return false"},
	}},
	{"call a master healthy before a new copy has the snapshots", test("TestVolumeIsDegradedUntilANewCopyHasTheSnapshots"), edits{
		{"next[id] = now.Number", "_ = was"},
	}},
	{"drop the snapshots beside a wrong image", test("TestSnapshotsReturnWithTheRightImage"), edits{
		{"load = v.SnapshotStore.LoadShelved", "load = v.SnapshotStore.Load"},
	}},
	{"keep the snapshots of an image that is given up", test("TestAcceptedImageInheritsNoSnapshot"), edits{
		{"v.SnapshotStore.Unshelve()", ""},
	}},
	{"call a volume healthy while its snapshots are on their way", test("TestFleetScripts/servers-are-emptied-in-turn"), edits{
		{"for _, f := range found {\n\t\tt.State = client.StateDegraded", "for _, f := range found {\n\t\tif f.Next.Text == \"\" {\n\t\t\tcontinue\n\t\t}\n\t\tt.State = client.StateDegraded"},
	}},
	{"revive a snapshot that has expired", test("TestListOfAnotherServerRevivesNothing"), edits{
		{"(!ours[b.Seq] || b.Held()) &&", "len(ours) >= 0 &&"},
	}},
	{"believe the list of a server that lags", test("TestOnlyAnUpToDateListCounts"), edits{
		{"r.Epoch == s.own().Epoch && r.Applied >= s.floor &&", "r.Epoch == s.own().Epoch &&"},
	}},
	{"save no old contents for an arriving snapshot", test("TestFetchedSnapshotsKeepContentAndChangesThroughPowerCuts"), edits{
		{"		a.After = p.log.Load().Last().Seq\n", "		a.After = p.log.Load().Last().Seq + 1\n"},
	}},
	{"keep a damaged snapshot", test("TestDamagedSnapshotIsReadElsewhereAndFetchedAgain"), edits{
		{"v.p.suspect(parts[0].seq, err)", ""},
	}},

	{"compact a compared snapshot onto one that it skips", test("TestCompactionKeepsAComparedSnapshotThatArrivedOutOfOrder"), edits{
		{" && !skips(chain, o.Seq)", " && len(chain) >= 0"},
	}},
	{"take a redo for damage", test("TestBlockAheadOfItsSumDamagesNoSnapshot"), edits{
		{"rec.Kind == record.KindTrim && !p.o.Image.Redoing() {", "rec.Kind == record.KindTrim {"},
	}},
	{"learn no hold from a peer", test("TestCopyLearnsTheHoldsThatItMissed"), edits{
		{"holds := p.snapshots.newerHolds(named)", "holds := p.snapshots.newerHolds(nil)"},
	}},

	// B2: a loss is reported.
	{"stay healthy without a snapshot", test("TestLostSnapshotIsReportedUntilItIsRemoved"), edits{
		{"t.State = client.StateDegraded\n\t\tnext := f.Next", "next := f.Next"},
	}},
	{"call a snapshot lost while its server is away", test("TestLostSnapshotIsReportedUntilItIsRemoved"), edits{
		{"w.lost = !b.Damaged && len(w.unsure) == 0", "w.lost = !b.Damaged"},
	}},
	{"forget a snapshot that was dropped", test("TestSnapshotsAreDroppedIfTheirLogLostItsEnd"), edits{
		{"			default:\n				p.snapshots.miss(b)\n", ""},
	}},

	// B4: records before a resync.
	{"resync although a peer has the records", test("TestMasterBorrowsTheRecordsThatAReturningServerLacks"), edits{
		{"if !r.mayBorrow(p, at) {", "if true {"},
	}},
}}
