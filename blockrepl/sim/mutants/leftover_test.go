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
}}
