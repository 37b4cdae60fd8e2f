package mutants

// copying holds the rules of a resync from several copies, and of a restore into drafts.
var copying = area{"blockrepl", []mutation{
	{"search the whole file for a hole at each read", test("TestPassOverDataSearchesForItsEndOnce"), edits{
		{"run != nil && run.freed == freed &&", "false && run.freed == freed &&"},
	}},

	// Restores with snapshots.
	{"take a restored snapshot in the middle of its fill", test("TestRestoresWithSnapshots"), edits{
		{"	return none, v.CommitChecked(ctx, b, precondition.For(b.Name))", "	b.Load = nil\n	return none, v.CommitChecked(ctx, b, precondition.For(b.Name))"},
	}},
	{"keep the earlier stage's records under another base", test("TestSeriesMovesOnlyTheDifferences"), edits{
		{"from.ownUpdates(ctx, func(u archive.Update) { changed.Add(u.Extent) })", "from.ownUpdates(ctx, func(archive.Update) {})"},
	}},

	// Helpers.
	{"copy from a slave that is behind the base", test("TestHelpersSupplyOnlyWhatTheyCanVouchFor"), edits{
		{">= max(1, c.task.High) {", ">= 1 {"},
	}},
	{"send a helper's blocks after it has left the epoch", test("TestHelpersSupplyOnlyWhatTheyCanVouchFor"), edits{
		{"\tif a.v.Helps(m.Epoch) {\n", "\tif true {\n"},
	}},
	{"supply doubtful blocks as a helper", test("TestHelpersSupplyOnlyWhatTheyCanVouchFor"), edits{
		{"err == nil && len(defects) == 0 {", "err == nil && len(defects) >= 0 {"},
	}},
	{"ask helpers although the master has doubts", test("TestHelpersSupplyOnlyWhatTheyCanVouchFor"), edits{
		{"c.hasDefects = len(defects) > 0", ""},
	}},
	{"wait for a silent helper", test("TestHelpersSupplyOnlyWhatTheyCanVouchFor"), edits{
		{", w.source.helps && waited >= helperWait", ""},
	}},

	// Restores.
	{"apply the batches of a restore in any order", test("TestStagingImageTakesTheBatchesOfOneRunInOrder"), edits{
		{"if ours && d.next >= b.Number {", "if ours {"},
	}},
	{"apply a batch of an earlier run", test("TestStagingImageTakesTheBatchesOfOneRunInOrder"), edits{
		{" && d.spec.Volume == b.Volume", ""},
	}},
	{"continue the draft of an unknown run", test("TestStagingImageTakesTheBatchesOfOneRunInOrder"), edits{
		{"d.spec.Volume != s.Keep || ", ""},
	}},
	{"begin a restore on old content", test("TestStagingImageTakesTheBatchesOfOneRunInOrder"), edits{
		{"case s.Keep.IsZero():\n\t\terr = ds.discard(d)", "case s.Keep.IsZero():"},
	}},
	{"skip a write that an earlier one is about to replace", test("TestFeedSkipsOnlyWritesThatNoOtherPrecedes"), edits{
		{"return b.covered.Overlaps(x) })", "return false })"},
	}},
	{"resume a restore beyond a draft that lags", test("TestRestoreResumesAtTheStagingImageThatLagsMost"), edits{
		{"stepsOf(n.Mark) < stepsOf(mark)", "stepsOf(n.Mark) > stepsOf(mark)"},
	}},
	{"resume a restore of a later moment", test("TestRestoreResumesAtTheStagingImageThatLagsMost"), edits{
		{" && seq <= j.Seq", ""},
	}},
	{"found a volume on a server that missed a batch", test("TestCopyThatRestartsDuringARestoreGetsAResync"), edits{
		{"func(o record.ServerID) bool { return o == id })\n\tf.failure", "func(o record.ServerID) bool { return false })\n\tf.failure"},
	}},
	{"upload a restore as records", test("TestRestoreIntoAnExistingVolumeUploadsNoRecords"), edits{
		{"ok = !a.v.Restoring(ctx)", "ok = true"},
	}},
}}
