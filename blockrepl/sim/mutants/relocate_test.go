package mutants

// relocating holds the rules by which a copy moves to another disk, and a disk is drained.
var relocating = area{"blockrepl", []mutation{
	{"miss a write during a move", test("TestMoveKeepsEveryChangeAndResize"), edits{
		{"im.changed(group[i].Off, group[i].Len)", "_ = i"},
	}},
	{"miss a repair during a move", test("TestMoveCarriesRepairs"), edits{
		{"im.changed(off, x.Len())", ""},
	}},
	{"switch disks with blocks left to copy", test("TestSwitchNeedsEveryBlockAndACommit"), edits{
		{"case m.Left() > 0 || im.Size() != to.Size():", "case im.Size() != to.Size():"},
	}},
	{"write on after a switch that may not last", test("TestSwitchNeedsEveryBlockAndACommit"), edits{
		{"err != nil && moved {", "err != nil && moved && false {"},
	}},
	{"move unreadable blocks as zeroes", test("TestMoveGivesUpOnlyBlocksThatAreKnownBad"), edits{
		{"if i >= int64(len(list)) || list[i] != sums.Bad {", "if i >= int64(len(list)) && sums.Bad != sums.None {"},
	}},
	{"scrub the old file after a move", test("TestCheckReadsTheNewStoreAfterAMove"), edits{
		{"d := u.im.osFile()", "d := u.im.osFile()\nif u.of != nil { d = u.of }"},
	}},
	{"switch to a file without an fsync", test("TestMoveEndsAlthoughClientsWriteFasterThanTheNewDisk"), edits{
		{"errors.Join(to.Sync(), im.Sync())", "im.Sync()"},
	}},
	{"chase fast clients for ever", test("TestMoveEndsAlthoughClientsWriteFasterThanTheNewDisk"), edits{
		{"m.throttle(min(m.limit, left))", ""},
	}},
	{"hold writes for a target that hangs", test("TestTargetThatHangsAtTheSwitchDelaysWritesOnlyBriefly"), edits{
		{"defer context.AfterFunc(ctx, m.mirror.Close)()", ""},
	}},
	{"move all copies of a disk at once", test("TestDrainMovesAFewAtATimeAndNamesTheCopyThatFitsNowhere"), edits{
		{"limit -= m.superviseLocked(forecast.Disks())", "m.superviseLocked(forecast.Disks())"},
	}},
	{"keep the image of a move that a crash has ended", test("TestOnlyCopySurvivesAPowerCutAtAnyCallOfItsMove"), edits{
		{"case !strings.HasSuffix(path, spareSuffix):", "case true:"},
		{"err = s.Lifecycle.RemoveImage(t.handle)", "_ = s.host.Files.Remove(t.handle)"},
	}},
	{"keep a copy that fits on no other disk", test("TestCopyThatFitsOnNoOtherDiskLeavesItsServer"), edits{
		{"leaving = append(leaving, m.ID)", ""},
	}},
	{"reserve space on no disk", test("TestReservationsCountAgainstTheirOwnDisk"), edits{
		{"s.charge(r, growth, missing)", "s.charge(r, growth, 0*missing)"},
	}},
	{"pass the overcommit limit in a planned move", test("TestReservationsCountAgainstTheirOwnDisk"), edits{
		{"Heal: want.Heal}", "Heal: true}"},
	}},
	{"level disks for no gain", test("TestLevelMovesBetweenDisks"), edits{
		{"after.promised() < promiseMargin*from.promised()", "after.promised() <= from.promised()"},
	}},
}}
