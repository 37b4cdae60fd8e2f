package mutants

// lastBytes holds the rules by which a server neither deletes nor overlooks the last good bytes.
var lastBytes = area{"blockrepl", []mutation{
	{"delete an old image although blocks are lost", test("TestOutdatedImageRepairsNothingAndOutlastsEveryChangeOfName"), edits{
		{"case l.objection == nil && (l.Kind == OldImage ||", "case c.Master() != nil && !c.rebuilding(c.Master()) && (l.Kind == OldImage ||"},
	}},
	{"keep an old image's blocks from the copies", test("TestOldImageSuppliesTheBlockThatTheRebuildLacked"), edits{
		{"k.offerAll(ctx, &l.Image, damaged)", "_ = damaged"},
	}},
	{"free space with a former copy that is needed", test("TestFormerCopyNeitherExpiresNorMakesSpaceWhileBlocksAreLost"), edits{
		{"if err := l.mayDiscard(ctx, &e, true); err != nil {", "if err := ctx.Err(); err != nil {"},
	}},
	{"expire a former copy that is needed", test("TestFormerCopyNeitherExpiresNorMakesSpaceWhileBlocksAreLost"), edits{
		{"held := e.Left <= passed && l.mayDiscard(ctx, &e, false) != nil", "held := false"},
	}},
	{"overlook a deleted image", test("TestImageThatLosesItsPathIsSavedWhileItIsOpen"), edits{
		{"v.file.job.Offer(0, nil)", ""},
	}},
	{"close the deleted images of a wiped disk", test("TestImageThatLosesItsPathIsSavedWhileItIsOpen"), edits{
		{"return now.FileSystem == was.FileSystem && s.o.HoldsDeleted(d.Name)", "return now.FileSystem == 0"},
	}},
	{"trust the new disk of a move", test("TestMoveReadsBackWhatItWrote"), edits{
		{"m.unread.note(changes)", ""},
	}},
	{"condemn the intact blocks of a stalled redo", test("TestResolvingDoubtsAfterAPowerCutLosesNoBlock"), edits{
		{"if !edges[i].right {", "if edges[i].right {"},
	}},
	{"resolve doubts with uncommitted records", test("TestUncommittedRecordResolvesNoDoubt"), edits{
		{"if committed < to {", "if committed < to && false {"},
	}},
	{"use an outdated patch", test("TestOutdatedPatchUndoesNoWrite"), edits{
		{"s.seal != Zero && s.seal == sum[0]", "s.seal != Zero"},
	}},
	{"forget the patches at a restart", test("TestPartlyWrittenDamagedBlocksAreCompletedAfterRestarts"), edits{
		{"t.loadPatches()", ""},
	}},
	{"end a move before the checksums of lost blocks have moved", test("TestOldImageCompletesABlockAfterTheDamagedCopyRestartsOrLeaves"), edits{
		{"if r.Inheriting {", "if false {"},
	}},
	{"trust the list of a copy that lacks the list", test("TestTwoCopiesWithoutTheListDoNotVouchForEachOther"), edits{
		{"stored && whole && !r.ListUnknown", "stored && whole"},
	}},
	{"recover the list of snapshots before all have answered", test("TestRemovedSnapshotDoesNotTakeTheNameOfALaterOne"), edits{
		{"if len(awaited) > 0 {", "if false {"},
		{"k.o.Found.Snapshots())); stored {", "k.o.Found.Snapshots())); stored && len(awaited) == 0 {"},
	}},
	{"call a snapshot lost while its replaced holder is off", test("TestSnapshotIsNotLostWhileItsReplacedHolderIsOff"), edits{
		{"r.Err != nil && v.host.Links.Knows(r.From)", "false"},
	}},
	{"take a failed unlisted disk for a bad sector", test("TestReadSucceedsIfTheDiskReturnsBeforeItsProbe"), edits{
		{"return s.probeUnlisted(handle)", "return nil"},
	}},
	{"keep a slave whose unlisted disk hangs", test("TestSlaveDropsOutWhileItsUnlistedDiskHangs"), edits{
		{"if g.onLate != nil {", "if false {"},
	}},
	{"keep a witness failed on an unlisted disk", test("TestCopyThatFailedOnAnUnlistedDiskVotesOnceItIsAWitness"), edits{
		{"c.ResumeVoting(ctx) || !health.AwaitsRescuer", "false || !health.AwaitsRescuer"},
	}},
	{"let an excluded copy suspend its volume again", test("TestExcludedCopyOnAnUnlistedDiskCannotSuspendItsVolumeAgain"), edits{
		{"health.Suspends && m != nil", "false && m != nil"},
	}},
	{"overwrite the device that has got a failed one's name", test("TestAnotherImageInThePlaceOfAFailedOneIsNotOverwritten"), edits{
		{"if v.sameImageOnly &&", "if false &&"},
	}},
}}
