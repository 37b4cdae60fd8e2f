package mutants

// repairs holds the rules by which a damaged block is repaired or refused, and never copied.
var repairs = area{"blockrepl", []mutation{
	// Self-repair.
	{"repair no read", test("TestReadsRepairRotInDifferentBlocksOfAllCopies"), edits{
		{"return v.scrubber != nil && v.scrubber.Mend(damage.Extents())", "return false"},
	}},
	{"restore bytes that miss the sum", test("TestLostBlockFailsAloneTravelsAsLostAndHealsByAWrite"), edits{
		{" || im.sumOf(lo) != sums.Of(lo, p) {", " {"},
	}},
	{"take a block from a peer that lags", test("TestRepairRedoesTheWritesThatAPeerLacks"), edits{
		{"return repair.Redo(p, x.Lo, rec)", "return nil"},
	}},
	{"take a block from a peer that is ahead", test("TestRepairWaitsForTheWritesThatAPeerHasApplied"), edits{
		{" || !m.how.applier && src.High > now.Applied {", " {"},
	}},
	{"lend no old content", test("TestBookmarkStaysRightWhenTheImageRotsUnderIt"), edits{
		{"if q.Bookmark != 0 && r.High > q.Number {", "if false {"},
	}},
	{"let one copy overrule a sum", test("TestOneCopyDoesNotOverruleOurSum"), edits{
		{"case n > 0 && !hasSum:", "case n > 0:"},
	}},
	{"believe a repair without reading it back", test("TestFailedImageReadGetsNoReply"), edits{
		{"len(left) > 0 && m.before.Whole {", "false {"},
	}},
	{"keep a rotting disk", test("TestRottingDiskIsReplacedWithoutLosingItsGoodBlocks"), edits{
		{"f.Rotting = l.Rotting()", ""},
	}},
	{"count a repair for each reader", test("TestReadersOfOneDamagedBlockCountAsOneRepair"), edits{
		{"done = done.Without(m.counted...)", ""},
	}},

	// Resyncs and moves.
	{"copy a lost block as data", test("TestLostBlockFailsAloneTravelsAsLostAndHealsByAWrite"), edits{
		{"out.Chunks = appendFlaws(out.Chunks, wire.FlawLost, lost)", ""},
	}},
	{"give sums to copied unchecked blocks", test("TestCopyOfUncheckedBlocksAddsNoVote"), edits{
		{"err = c.img.Forget(k.Offset, k.Length)", ""},
	}},
	{"move unchecked blocks without comparing them", test("TestDrainComparesUncheckedCopiesFirst"), edits{
		{"if !o.Vetted() {", "if false {"},
	}},

	// Scrubs.
	{"compare no digests", test("TestVerifyFindsALostWrite"), edits{
		{" && r.Digest == replies[0].Digest", ""},
	}},
	{"let half of the copies decide", test("TestVoteOverwritesOnlyWhatIsProvedWrong"), edits{
		{"return pro > contra || contra == 0", "return pro >= contra"},
	}},
	{"count the vote of a copy of unchecked blocks", test("TestVoteOverwritesOnlyWhatIsProvedWrong"), edits{
		{"repeats := b.Condition == Unchecked &&", "repeats := false &&"},
	}},
	{"skip the data of an old master", test("TestHoleIsComparedWithTheDataOfAnOldMaster"), edits{
		{"return data[0], nil", "return record.Extent{}, nil"},
	}},
	{"scrub an image that is being accepted", test("TestScrubUndoesNothingThatIsBeingAccepted"), edits{
		{"return s.accepting > 0", "return false"},
	}},
	{"scrub only on request", test("TestScrubRunsByItselfUnlessItIsOff"), edits{
		{"s.startLocked(&c.scrubbing, s.scrub)", ""},
	}},
	{"begin an interrupted scrub anew", test("TestScrubYieldsToClientsAndResumesAfterARestart"), edits{
		{"s.dirty = s.dirty || s.state.Next > 0", "s.state.Next, s.dirty = 0, true"},
	}},
}}
