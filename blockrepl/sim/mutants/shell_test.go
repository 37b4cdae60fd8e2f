package mutants

// shell holds the rules of the code around the state machine: Server, Volume and the loops that journal,
// apply and copy.
var shell = area{"blockrepl", []mutation{
	// Creation.
	{"revive a creation that was undone", test("TestUndoneCreationIsNotRevivedByTheAbsentMember"), edits{
		{" || m.Unproven && !m.provesBirth(from, a.Entry) {", " {"},
	}},
	{"put no old contents back into a draft", test("TestServersCloneFromTheirOwnCopies"), edits{
		{"err = c.restoreChanged(ctx, record.Extent{Lo: c.done, Hi: to})", "err = nil"},
	}},
	{"delete the draft of a renamed partial volume", test("TestStagingImageContinuesIfItsPartialVolumeIsRenamed"), edits{
		{"(d.complete || mayAdvance) &&", "(d.complete || mayAdvance && false) &&"},
	}},
	{"give a draft the sums of its own bytes", test("TestRotOfTheSourceStaysVisibleInTheClone"), edits{
		{"return to, c.takeSums(off, to)", "return to, nil"},
	}},
	{"overwrite a file of a member that missed the creation", test("TestAbsentMemberKeepsAFileAtTheImagesPath"), edits{
		{"m.Newcomer && e.Image", "false && e.Image"},
	}},

	// Neighbours.
	{"keep quiet volumes from a busy one's master", test("TestBusyVolumeDoesNotStarveAQuietOne"), edits{
		{"v.report(n)", "_ = n"},
	}},
	{"wait for a hung request in every turn", test("TestHungRequestDelaysOthersOnlyOnce"), edits{
		{"*t = timeSlices{stalls: t.stalls + 1, stalled: true}", "t.stalled = true"},
	}},

	// Durability.
	{"call a batch durable before its fsync", bubble(41), edits{
		{"err := s.pending.Wait()", "c.v.Stored(s.id); err := s.pending.Wait()"},
		{"c.v.Stored(s.id)", ""},
	}},
	{"answer a write that is not committed", bubble(0), edits{
		{"dst = append(dst, &o.Op)", "dst = append(dst, &o.Op); cs.finish(o, nil)"},
	}},
	{"checkpoint without an fsync of the image", bubble(9), edits{
		{"c.img.InDoubt()\n\tif err := c.img.Sync(); err != nil {", "c.img.InDoubt()\n\tif err := error(nil); err != nil {"},
	}},
	{"note extents as copied without an fsync", test("TestCopiedExtentsOutliveAPowerCut"), edits{
		{"for p := range c.saves {\n\t\tif err := c.img.Sync(); err != nil {", "for p := range c.saves {\n\t\tif err := error(nil); err != nil {"},
	}},
	{"rename a new identity before it is fsynced", test("TestSmallFileOutlivesAPowerCutOnceItIsWritten"), edits{
		{"err = f.Sync()\n\t}\n\tif err == nil {\n\t\terr = files.Rename(", "err = nil\n\t}\n\tif err == nil {\n\t\terr = files.Rename("},
	}},
	{"forget the directory of a new identity", test("TestSmallFileOutlivesAPowerCutOnceItIsWritten"), edits{
		{"return files.SyncDir(filepath.Dir(path))", "return nil"},
	}},
	{"forget the directory of a new high-water file", test("TestWrittenHighWaterMarksOutliveAPowerCut"), edits{
		{"if err := o.Files.SyncDir(o.Dir); err != nil {", "if err := error(nil); err != nil {"},
	}},
	{"write the high-water marks without an fsync", test("TestWrittenHighWaterMarksOutliveAPowerCut"), edits{
		{"err = m.file.Sync()", "err = nil"},
	}},
	{"write the high-water marks over those that count", test("TestFailedWriteOfHighWaterMarksLeavesTheOtherSlot"), edits{
		{"slot := gen % 2", "slot := uint64(0)"},
	}},

	// Reads that pass unapplied records.
	{"read past an unapplied write of the same bytes", test("TestReadOnTheMasterWaitsOnlyForChangesOfItsBytes"), edits{
		{"y.Lo < x.Hi && x.Lo < y.Hi {\n\t\t\treturn false", "y.Lo <= x.Lo && x.Lo < y.Hi {\n\t\t\treturn false"},
	}},
	{"read past an unapplied resize or rollback", test("TestRingKnowsWhichBytesItsRecordsSpare"), edits{
		{"return Everything", "return record.Extent{}"},
	}},

	// One order, equal images.
	{"apply no trim beside other records", bubble(0), edits{
		{"c := image.Change{Kind: a.kindOf(rec), Off: rec.Offset, Len: rec.Length}", "if rec.Kind == record.KindTrim && len(recs) > 1 { continue }; c := image.Change{Kind: a.kindOf(rec), Off: rec.Offset, Len: rec.Length}"},
	}},
	{"apply no zeroes", bubble(0), edits{
		{"c := image.Change{Kind: a.kindOf(rec), Off: rec.Offset, Len: rec.Length}", "if rec.Kind == record.KindZero { continue }; c := image.Change{Kind: a.kindOf(rec), Off: rec.Offset, Len: rec.Length}"},
	}},
	{"apply on over a reset", test("TestServerThatLostItsDataIsResynced"), edits{
		{"v.Applier.Reset(s.Reset.Seq)", ""},
	}},
	{"store the small state without its records", bubble(0), edits{
		{"if s.Hard != nil {\n\t\tops", "if s.Hard != nil && len(s.Records) == 0 {\n\t\tops"},
	}},

	// A stale write never wins.
	{"number what a closed connection had sent", test("TestWritesOfADisconnectedClientAreDiscarded"), edits{
		{"if c.info.Gone() {", "if false {"},
	}},

	// Bad bytes are refused. A damaged record mostly meets a second sum, so the schedules
	// find these late or never.
	{"ignore the sum of the high-water marks", test("TestFlippedBitInTheHighWaterFileIsFound"), edits{
		{"|| le.Uint64(b[end:]) != xxh3.Hash(b[:end])", ""},
	}},
	{"ignore the sum of the small state", test("TestFlippedBitInTheSmallStateIsFound"), edits{
		{"binary.LittleEndian.Uint64(b[1:]) != xxh3.Hash(b[metaHead:])", "false"},
	}},
	{"ignore the sum of the identity", test("TestFlippedBitInTheIdentityIsFound"), edits{
		{"id.Sum != id.sum()", "false"},
	}},
	{"lend another record than the one asked for", test("TestDamagedJournalRecordIsFetchedFromAPeer"), edits{
		{"m.v.Record(f.Seq)", "m.v.Record(f.Seq - 1)"},
	}},
}}
