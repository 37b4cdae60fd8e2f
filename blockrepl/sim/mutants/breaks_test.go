package mutants

// breaks holds the rules by which the archive and a standby build only on states that the volume has left by records
// (E1 and E2).
var breaks = area{"blockrepl", []mutation{
	// E1: content changes only by a record, or by a declared break.
	{"archive the records across an accepted image", test("TestAcceptedImageReachesCopiesArchiveAndStandby"), edits{
		{"slices.IndexFunc(recs, roster.AcceptsImage)", "slices.IndexFunc(recs[:0], roster.AcceptsImage)"},
	}},
	{"resync no copy after a second accepted image", test("TestAcceptedImageReachesCopiesArchiveAndStandby"), edits{
		{"epochs.Unlike(r.hard.Epochs, r.newID())", "epochs.Unlike(r.hard.Epochs, 0)"},
	}},
	{"replay onto a standby's accepted image", test("TestStandbyWithAnAcceptedImageCopiesItsSourceAgain"), edits{
		{"x.v.LastLoss() > x.state.Seq", "false"},
	}},
	{"declare no break after a vote", test("TestRepairedBlockLeavesArchiveAndStandby/vote"), edits{
		{"s.state.OwesBreak = true", "s.state.OwesBreak = false"},
	}},
	{"declare no break after the resync of an unchecked image", test("TestRepairedBlockLeavesArchiveAndStandby/resync"), edits{
		{"!st.Unchecked || st.Since.IsZero()", "true || st.Since.IsZero()"},
	}},
	{"vouch for a base from before a break", test("TestRepairedBlockLeavesArchiveAndStandby/vote"), edits{
		{" && a.usable.From.Seq >= a.v.LastBreak()", ""},
	}},
	{"repeat the sender's word from before a break", test("TestRepairedBlockLeavesArchiveAndStandby/vote"), edits{
		{" && st.Number < uint64(a.v.LastBreak())", " && false"},
	}},
	{"inherit across a break", test("TestRepairedBlockLeavesArchiveAndStandby/resync"), edits{
		{"max(a.v.LastBreak(), a.v.LastLoss())", "a.v.LastLoss()"},
	}},
	{"restore a snapshot from a base before a break", test("TestBaseBeforeABreakCoversNoLaterSnapshot"), edits{
		{"!breaks.Between(p.Base.From.Seq, s.Number)", "true"},
	}},
	{"activate a standby unchecked after a break", test("TestActivationNamesABreakWithoutReadingTheArchive"), edits{
		{"uint64(s.Has.Break) > proofOf(s).Number", "false"},
	}},
	{"take a snapshot's differences for all changes since", test("TestBaseOfAFetchedSnapshotHasNoLaterData"), edits{
		{"&& since(ctx, visit)", "&& since != nil && func() bool { for x := range src.Changed(ctx) { visit(x) }; return true }()"},
	}},
	{"keep the snapshots of a changed image", test("TestAcceptedImageAltersNoSnapshot"), edits{
		{"reached, cmp.Or(broken, start.ImageMismatch))", "reached, broken)"},
	}},

	// E2: a position includes its record's checksum.
	{"vouch for the numbers of another history", test("TestArchiveFollowsAServerThatWasPutBack"), edits{
		{"foreign := len(h.Timelines) > 0 && u.isForeign(h)", "foreign := false"},
	}},
	{"vouch for the archive from memory", test("TestBackupWaitReadsWhereTheArchiveEnds"), edits{
		{"case end.Outside:", "case end.Outside && false:"},
	}},
	{"vouch without an audit after a lost manifest", test("TestBackupWaitVouchesOnlyAfterALossIsMended"), edits{
		{"err := a.awaitAudit(ctx, since); err != nil", "err := error(nil); err != nil"},
	}},
	{"vouch for the unproven base of a snapshot", test("TestSnapshotIsUnprovenUntilItsBaseIsCompared"), edits{
		{"st.UnprovenSnapshot = a.awaitedSnapshot()", `st.UnprovenSnapshot = ""`},
	}},
	{"restore forgotten writes as the newest state", test("TestEveryServerRefusesForgottenWritesWhileTheMasterLives"), edits{
		{"if fixed || !o.Leased {", "if true {"},
	}},
	{"restore the old snapshot of a reused name", test("TestForgottenStateIsRestoredOnlyOnPurpose"), edits{
		{"b.Seq == q.Number && b.Time == q.Time", "true"},
	}},
	{"forget a rebuilt manifest in a standby's restart", test("TestActivationRefusesARebuiltManifestAfterARestart"), edits{
		{"return s.Rebuilt.Includes(s.Has) || theirs", "return theirs"},
	}},
	{"take a journaled snapshot of a distrusted image", test("TestSnapshotThatIsOnlyInTheJournalIsFoundAndSkipped"), edits{
		{"p.snapshots.Passed = last }", "_ = last }"},
	}},
	{"find a fork only by its epochs", test("TestArchiveFollowsAServerThatWasPutBack"), edits{
		{"if shared < upto {", "if false {"},
	}},
	{"read on along an abandoned chain", test("TestArchiveAndStandbyFollowServersThatWerePutBack"), edits{
		{"if len(h.Abandonments) == 0 {", "if true {"},
	}},
	{"overlook a longer chain beside one's own", test("TestServerThatWasPutBackWithItsMemoryNoticesTheLongerChain"), edits{
		{"end.Seq > h.End().Seq && !h.Abandonments.Has(end)", "false"},
	}},
	{"let a deposed master abandon records", test("TestDeposedMasterNeverAbandonsItsSuccessorsRecords"), edits{
		{" || common >= u.Journal.Committed()", ""},
	}},
	{"store no branch beside another", test("TestSenderKeepsItsBranchBesideALaterEpoch"), edits{
		{"end, err := u.sendBranch(ctx, h, common)", "end, err := TimedPos{}, error(nil)"},
	}},
	{"abandon a branch that grows", test("TestAbandonedBranchThatGrowsIsAForkAgain"), edits{
		{"u.quiet.hasLasted(fork.Ends[1:]...)", "true"},
	}},
	{"abandon a branch that is later than the overruled epoch", test("TestOnlyAnOverruledBranchIsAbandonedAtOnce"), edits{
		{" || u.Overruled.Less(recs[len(recs)-1].Epoch)", " || len(recs) == 0"},
	}},
	{"restore one of two branches unasked", test("TestRunningCopyIsAFork"), edits{
		{"if q.Forked && !o.Vouches {", "if false {"},
	}},
	{"activate one of two branches unasked", test("TestActivationOfAForkedSourceIsRefused"), edits{
		{"why != \"\" && err == nil && !q.AcceptLoss {", "false {"},
	}},
	{"inherit from a base with another checksum", test("TestBaseWithAnotherChecksumIsNoParent"), edits{
		{"if at.Sum != 0 && spans(chain, at.Seq) {", "if false {"},
	}},
	{"keep a standby at an abandoned position", test("TestArchiveAndStandbyFollowServersThatWerePutBack"), edits{
		{"if x.cached || x.source.Manifest == nil || m.Void", "if true || m.Void"},
	}},
	{"restore a snapshot from another history's records", test("TestArchiveAndStandbyFollowServersThatWerePutBack"), edits{
		{"r != nil && !isTakenBy(s, r)", "r != nil && false"},
	}},
	{"go the way back by epoch and number", test("TestWayBackOfASiteThatWasPutBack"), edits{
		{" || !x.v.Continues(at)", ""},
	}},
	{"prune down to an abandoned base", test("TestAbandonedBaseDoesNotReplaceTheBaseOfASnapshot"), edits{
		{"return p.keep.abandoned.Has(b.At)", "return false"},
	}},
	{"prune from elsewhere down to an abandoned base", test("TestAbandonedBaseDoesNotReplaceTheBaseOfASnapshot"), edits{
		{"return slices.Contains(s.Bases, b.BaseName)", "return true"},
	}},
}}
