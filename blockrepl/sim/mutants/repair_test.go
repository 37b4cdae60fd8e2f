package mutants

// repairs holds the rules by which a damaged block is repaired or refused, and never copied.
var repairs = area{"blockrepl", []mutation{
	// Self-repair.
	{"repair no read", test("TestReadsRepairRotInDifferentBlocksOfAllCopies"), edits{
		{"return v.Scrubber != nil && v.Scrubber.Mend(damage.Extents())", "return false"},
	}},
	{"restore bytes that miss the sum", test("TestLostBlockFailsAloneTravelsAsLostAndHealsByAWrite"), edits{
		{"} else if im.sumOf(lo) != sums.Of(lo, p) {", "} else if false {"},
	}},
	{"take a block from a peer that lags", test("TestRepairRedoesTheWritesThatAPeerLacks"), edits{
		{"return repair.Redo(p, x.Lo, rec)", "return nil"},
	}},
	{"take a block from a peer that is ahead", test("TestRepairWaitsForTheWritesThatAPeerHasApplied"), edits{
		{" || !m.how.applier && src.High > now.Applied {", " {"},
	}},
	{"lend no old content", test("TestSnapshotStaysRightWhenTheImageRotsUnderIt"), edits{
		{"if q.Snapshot != 0 && r.High > q.Number {", "if false {"},
	}},
	{"let one copy overrule a sum", test("TestOneCopyDoesNotOverruleOurSum"), edits{
		{"case n > 0 && !hasSum:", "case n > 0:"},
	}},
	{"believe a repair without reading it back", test("TestFailedImageReadGetsNoReply"), edits{
		{"len(left) > 0 && m.before.Consistent {", "false {"},
	}},
	{"keep a rotting disk", test("TestRottingDiskIsReplacedWithoutLosingItsGoodBlocks"), edits{
		{"f.Rotting, f.Split = l.Rotting(),", "f.Rotting, f.Split = nil,"},
	}},
	{"count a repair for each reader", test("TestReadersOfOneDamagedBlockCountAsOneRepair"), edits{
		{"done = done.Without(m.counted...)", ""},
	}},
	{"condemn a disk for one accident", test("TestOnlyNewDamageCondemnsADisk"), edits{
		{"return w.Unproven >= inquiryAfter && !w.Rotting(now)", "return false"},
	}},
	{"excuse damage after the inquiry", test("TestOnlyNewDamageCondemnsADisk"), edits{
		{"return s.Quiet >= inquiryPause", "return false"},
	}},

	// Unreadable blocks.
	{"ask the disk for a bad sector at every read", test("TestBadSectorIsNotReadAgainAndAgain"), edits{
		{"bad.replace(run, fresh)", "_ = run"},
	}},
	{"serve the zeroes of a record that was given up", test("TestSmallWriteIntoABadRecordCostsOnlyThatRecord"), edits{
		{"unsummed := im.unsummed(x); len(unsummed) > 0", "unsummed := im.unsummed(x); false"},
	}},
	{"give up a record with readable blocks", test("TestFailedWriteGivesUpNoReadableBlock"), edits{
		{"at := widened(record.Extent{Hi: bad.Lo}, unit).Hi;", "at := bad.Lo;"},
		{"r.Hi <= bad.Hi && r.Overlaps(x)", "r.Overlaps(x)"},
		{"im.mayGiveUp(repair.Set(nil).With(records...))", "im.mayGiveUp(repair.Set(nil))"},
	}},

	// Resyncs and moves.
	{"copy a lost block as data", test("TestLostBlockFailsAloneTravelsAsLostAndHealsByAWrite"), edits{
		{"out.Chunks = appendDefects(out.Chunks, wire.DefectLost, lost)", ""},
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
	{"scrub an image that is being accepted", test("TestScrubUndoesNothingThatIsBeingAccepted"), edits{
		{"return s.accepting > 0", "return false"},
	}},
	{"scrub only on request", test("TestScrubRunsByItselfUnlessItIsOff"), edits{
		{"s.scrubbing.Offer(schedule.Urgency(), nil)", ""},
	}},
	{"begin an interrupted scrub anew", test("TestScrubYieldsToClientsAndResumesAfterARestart"), edits{
		{"s.dirty = s.dirty || s.state.Next > 0", "s.state.Next, s.dirty = 0, true"},
	}},
}}
