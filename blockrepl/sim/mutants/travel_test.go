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
		{"if r.spared.All &&", "if false &&"},
	}},
	{"resync without the list of snapshots", test("TestResyncedCopyKnowsWhatItLacksBeforeItIsInSync"), edits{
		{"r.v.snapshotTransfers.LearnList(ctx)", ""},
	}},
	{"give up a held snapshot for a resync", test("TestResyncGivesUpOnlyASnapshotWithoutAHold"), edits{
		{"(b.Held() || !late) &&", "!late &&"},
	}},
	{"stay at one copy for a held snapshot", test("TestHeldSnapshotKeepsNoVolumeAtOneCopy"), edits{
		{"len(overdue) > 0 && s.hasOneCopy() {", "false {"},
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
		{"t.State = client.StateDegraded\n\t\t\tnext.Text = t.say", "next.Text = t.say"},
	}},
	{"call a snapshot lost while its server is away", test("TestLostSnapshotIsReportedUntilItIsRemoved"), edits{
		{"w.lost = !b.Damaged && len(w.unsure) == 0", "w.lost = !b.Damaged"},
	}},
	{"forget a snapshot that was dropped for space", test("TestSnapshotDroppedForSpaceReturnsOnlyWhenThereIsSpace"), edits{
		{"			default:\n				p.snapshots.miss(b)\n", ""},
	}},

	// B4: records before a resync.
	{"resync although a peer has the records", test("TestMasterBorrowsTheRecordsThatAReturningServerLacks"), edits{
		{"if !r.mayBorrow(p, at) {", "if true {"},
	}},
}}
