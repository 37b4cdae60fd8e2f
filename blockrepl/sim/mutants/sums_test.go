package mutants

const powerCutOfSums = "TestPowerCutAtAnyCallLeavesNoFalseAlarmAndNoUncheckedBlock"

// summing are the rules S1 and S2: each block has a sum, and whatever reads an image checks.
var summing = area{"blockrepl/store/image", []mutation{
	{"S1: leave the sums out of a checkpoint", test("TestRedoOfAPartialWriteDoesNotLaunderRot"), edits{
		{"im.sums.Sync()\n\t\tim.sums.Tidy()", "im.sums.Tidy()"},
	}},
	{"S1: change a part of a block before its sum is durable", test(powerCutOfSums), edits{
		{"im.sums.Set(s.updates...)\n\tif s.partial {", "im.sums.Set(s.updates...)\n\tif false {"},
	}},
	{"S1: call a block bad that is ahead of its redo", test(powerCutOfSums), edits{
		{"e.stored == sums.Bad || !im.unsettled() {", "true {"},
	}},
	{"S1: redo a part over bytes that are not durable", test("TestPowerCutInTheRedoAfterAKillLeavesNoFalseAlarm"), edits{
		{"if s.partial && im.redoing.Load() && !s.flushed {", "if false {"},
	}},
	{"S1: let a redo launder rot", test("TestRedoOfAPartialWriteDoesNotLaunderRot"), edits{
		{"e.stored.Passes(block, e.bytes[:]) {", "(e.stored.Passes(block, e.bytes[:]) || im.redoing.Load()) {"},
	}},
	{"S2: write a part of a block without checking the rest", test("TestPartialWriteOfADamagedBlockMarksItBad"), edits{
		{"e.right || e.covered == 0xff || sum == e.stored", "true"},
	}},
	{"S2: read without checking", test("TestEveryReadFindsRot"), edits{
		{"if !s.Passes(b, p[:n]) {", "if s == sums.Bad {"},
	}},
	{"S2: read from the page cache without checking", test("TestEveryReadFindsRot"), edits{
		{"return ok && wrong == nil, nil", "return ok || wrong == nil, nil"},
	}},
	{"S2: save old contents without checking", test("TestOldContentsAreRepairedBeforeTheyAreSaved"), edits{
		{"return im.read(p, off) }) }\n", "return im.disk.readAt(p, off) }) }\n"},
	}},
	{"S2: believe a hole that should hold data", test("TestMisplacedAndLostWritesShow"), edits{
		{"if err != nil || !hole || im.sums == nil {", "if true {"},
	}},
}}

// sumsFiles are the rules of the files that hold the sums.
var sumsFiles = area{"blockrepl/store/sums", []mutation{
	{"S1: leave the block's number out of its sum", test("TestFilesOfVersion1Open"), edits{
		{"mix(h+uint64(block))", "mix(h)"},
	}},
	{"S1: fold a page over the one in use", test("TestPowerCutAtAnyCallKeepsEverySyncedSum"), edits{
		{"if r.place == firstSlot {", "if false {"},
	}},
	{"S1: believe a damaged page of sums", test("TestDamagedFilesLoseSumsAndNeverInventThem"), edits{
		{"case n == len(page) && checksum(0, page) == at.crc:", "case n == len(page):"},
	}},
	{"S1: believe sums that are older than the checkpoint", test("TestFilesOlderThanTheCheckpointAreDiscarded"), edits{
		{"if end.stamp < least {", "if false {"},
	}},
}}

// sumsUse are the rules by which a server decides that sums belong to an image.
var sumsUse = area{"blockrepl/volume", []mutation{
	{"S1: keep sums that an older version has outdated", test("TestImageLosesItsSumsIfTheyCannotBeTrusted/an_older_version_ran"), edits{
		{"if !kept.Sums {", "if false {"},
	}},
	{"S1: keep the sums of an image that the operator accepts", test("TestAcceptedImageLosesItsSums"), edits{
		{"if s.Accepts {", "if false {"},
	}},
	{"S1: discard the sums that guard the snapshots of an accepted copy", test("TestAcceptedLossAltersNoSnapshot"), edits{
		{"if err := v.acceptImage(); err != nil {", "if err := v.forgetSums(); err != nil {"},
	}},
	{"S1: start without a redo of the sums", test("TestPowerCutsOfAServerLeaveEveryBlockChecked"), edits{
		{"Applied: at, Last: start.Last.Seq,", "Applied: at,"},
	}},
}}
