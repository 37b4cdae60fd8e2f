package mutants

// freeing holds rule B3, and what keeps bookmarks right while space is freed.
var freeing = area{"blockrepl/store/reclaim", []mutation{
	{"let the largest volume give first, whatever it has", test("TestAllVolumesGiveInOneOrder"), edits{
		{"o.Class < offers[best].Class || o.Class == offers[best].Class && ", ""},
	}},
	{"drop a bookmark that frees nothing", test("TestAllVolumesGiveInOneOrder"), edits{
		{"return o.Bytes > d.Reserve/16", "return o.Bytes > 0"},
	}},
}}

var holds = area{"blockrepl/store/past/space.go", []mutation{
	{"drop a held bookmark", test("TestOnlyBookmarksBeforeAHeldOneAreGivenUp"), edits{
		{"return !b.Held()", "return true"},
	}},
}}

var disks = area{"blockrepl/store/disks", []mutation{
	{"label an empty mount point", test("TestDirectoryIsUsedOnlyIfItHoldsTheDisk"), edits{
		{`case l == nil && want.ID != "" && !replaces:`, "case false:"},
	}},
	{"rebuild a copy that writes still wait for", test("TestCopyIsDispensableOnlyBesideAnIntactMaster"), edits{
		{"slices.Contains(m.InSync, server)", "false"},
	}},
	{"delete an image that has a handle", test("TestStartAfterACrashInASwitchKeepsTheCopyAndDeletesTheSpare"), edits{
		{"case used[l.file()]:", "case false:"},
	}},
}}
