package mutants

// freeing holds rule B3, and what keeps snapshots right while space is freed.
var freeing = area{"blockrepl", []mutation{
	{"let the largest volume give first, whatever it has", test("TestAllVolumesGiveInOneOrder"), edits{
		{"o.Class < offers[best].Class || o.Class == offers[best].Class && ", ""},
	}},
	{"delete a removed volume that frees nothing", test("TestAllVolumesGiveInOneOrder"), edits{
		{"return o.Bytes > d.Reserve/16", "return o.Bytes > 0"},
	}},
	{"delete a former copy for its clone's blocks", test("TestSharedBlocksCountOnlyIfAnotherFormerCopyMayHaveThem"), edits{
		{"min(im.Shared, shared-im.Shared)/2", "min(im.Shared, shared)"},
	}},
	{"save all of a trim before any of it is freed", test("TestErasingNeedsNoSpaceForSnapshots"), edits{
		{"return err == nil && bytes > spare", "return err != nil"},
	}},
	{"show half a trim", test("TestNoReaderSeesHalfATrim"), edits{
		{"withheld != nil && withheld.Overlaps(x)", "withheld != nil && false"},
	}},
	{"keep the removed snapshots after the newest", test("TestRemovedSnapshotsGiveTheirSpaceBack"), edits{
		{"if list[last].Layer != 0 || newest.gains(d, partsMost) &&", "if list[last].Layer != 0 || false &&"},
	}},
	{"forget a compaction that was put off", test("TestCompactionThatWasPutOffRunsOnceSpaceIsScarce"), edits{
		{"return *w, w.worthwhile(d, p.pauseIsOver()) && w.fits(d)", "return *w, false && w.fits(d)"},
	}},
}}

var holds = area{"blockrepl/snapshot/space.go", []mutation{
	{"drop a named snapshot", test("TestOnlyAutomaticSnapshotsAreGivenUp"), edits{
		{"return !b.Automatic() || goes && b.Seq >= target.Seq", "return goes && b.Seq >= target.Seq"},
	}},
}}

var disks = area{"blockrepl/store/disks", []mutation{
	{"label an empty mount point", test("TestDirectoryIsUsedOnlyIfItHoldsTheDisk"), edits{
		{`case l == nil && want.ID != "" && !replaces:`, "case false:"},
	}},
	{"probe only the holes of a thin volume", test("TestThinVolumeFailsWithEachDiskThatItNeeds"), edits{
		{"range neededBy(dir) {", "range neededBy(dir)[:0] {"},
	}},
	{"rebuild a copy that writes still wait for", test("TestCopyIsDispensableOnlyBesideAnIntactMaster"), edits{
		{"slices.Contains(m.InSync, c.Holder)", "false"},
	}},
	{"delete an image that has a handle", test("TestStartAfterACrashInASwitchKeepsTheCopyAndDeletesTheSpare"), edits{
		{"case used[l.file()]:", "case false:"},
	}},
}}
