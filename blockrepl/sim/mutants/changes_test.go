package mutants

const (
	powerCutOfChanges = "TestPowerCutAtAnyCallLosesNoChange"
	absenceBeyondKeep = "TestCopyThatReturnsAfterKeepReadsWhatHasChanged"
)

// changedBlocks holds the rules of the record of changes, which may name too many blocks but never too few.
var changedBlocks = area{"blockrepl", []mutation{
	{"leave trims out of the record of changes", test(powerCutOfChanges), edits{
		{"case rec.Kind.ChangesImage() && rec.Length > 0:", "case rec.Kind == record.KindWrite:"},
	}},
	{"keep the older number of a block that changed twice", test(powerCutOfChanges), edits{
		{"y.Lo == x.Lo && y.Seq > x.Seq {", "y.Lo == x.Lo && y.Seq < x.Seq {"},
		{"\tif y.Seq > x.Seq {\n", "\tif y.Seq < x.Seq {\n"},
	}},
	{"believe a record of changes that ends below the checkpoint", test("TestRecordVouchesOnlyForWhatItHasSeen"), edits{
		{"found.through < o.Applied || ", ""},
	}},
	{"believe a damaged run of changes", test("TestDamagedOrMissingFileIsNeverBelieved"), edits{
		{"le.Uint32(page) == x.pageSum(x.id, first+i, page) && ", ""},
	}},
	{"store a checkpoint ahead of the record of changes", test("TestRecordsOfChangesOutlivePowerCutsAndAbsences"), edits{
		{"\tc.app.syncChangeRecord()\n", ""},
	}},
	{"believe the record of changes after an older version has run", test(absenceBeyondKeep), edits{
		{"if !kept.Changes {", "if false {"},
	}},
	{"patch an image that was swapped during its resync", test(absenceBeyondKeep), edits{
		{"again.Known.Reopened = true", "again.Known.Reopened = false"},
	}},
	{"patch a distrusted image", test(absenceBeyondKeep), edits{
		{"*saved.Known {\n\tif r.distrustReason != \"\" {", "*saved.Known {\n\tif false {"},
	}},
	{"patch an image that holds records of another history", model(0), edits{
		{"forced || r.maybeApplied(j.Epochs) > min(common, j.Match.Seq) || !epochs.Continues(j.Epochs, epochs.At(r.hard.Epochs, at)) {", "forced && false {"},
	}},
	{"owe no scrub after a resync that skipped blocks", test("TestScrubFollowsAResyncThatReliedOnTheRecord"), edits{
		{"st.Owed = true", "st.Owed = false"},
	}},
}}
