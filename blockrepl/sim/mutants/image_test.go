package mutants

// image are the rules of the file or device that holds the bytes of a volume.
var image = area{"blockrepl/store/image", []mutation{
	{"forget the directory of a new image", test("TestNewImageIsRefusedUnlessItsDirectoryIsSynced"), edits{
		{"return syncDir(filepath.Dir(o.Path))", "return nil"},
	}},
	{"call a failed fsync of the image done", test("TestSlaveWithAFailedDiskLeavesWithAReason/image_fsync_fails_once"), edits{
		{"if err := im.disk.sync(); err != nil {\n\t\treturn im.fail(", "if err := im.disk.sync(); false {\n\t\treturn im.fail("},
	}},
	{"zero more than was asked", bubble(0), edits{
		{"n = min(n, d.end-off)", "n = (n + 4095) &^ 4095\nn = min(n, d.end-off)"},
	}},
	{"zero less than was asked", bubble(0), edits{
		{"n = min(n, d.end-off)", "n &^= 4095\nn = min(n, d.end-off)"},
	}},
	{"write zeroes in whole pieces only", test("TestResizeNeverShowsOldBytes"), edits{
		{"z := zeroes[:min(n, zeroBuffer)]\n\t\tif err := d.write(", "if n < zeroBuffer { return nil }\nz := zeroes[:min(n, zeroBuffer)]\n\t\tif err := d.write("},
	}},
	{"sort changes that overlap", bubble(0), edits{
		{"overlaps = overlaps || c.Off < end", "overlaps = false"},
	}},
	{"drop a change that an earlier one covers", test("TestMergedRunsEqualTheirChanges"), edits{
		{"if c.Off+c.Len <= end && c.groupIndex < far.groupIndex {", "if c.Off+c.Len <= end && far.Len > 0 {"},
	}},
	{"change the image beside its readers", test("TestReadsSeeSomePrefixWhileChangesAreApplied"), edits{
		{"im.locks.lock(s)\n\tdefer im.locks.unlock(s)\n\tif err := im.failed(); err != nil {", "_ = s\nif err := im.failed(); err != nil {"},
	}},
	{"scatter changes that overlap", test("TestScatteredWritesReachEveryKindOfImage"), edits{
		{"if !im.plan.overlaps {", "if true {"},
	}},
	{"take a short scattered write for whole", test("TestOutcomesOfScatteredWrites"), edits{
		{"r.written = o.result == r.hi-r.lo", "r.written = o.result > 0"},
	}},
	{"hash half of a block", test("TestEveryReadPathSeesAppliedRecords"), edits{
		{"return xxh3.Hash(block)\n", "return xxh3.Hash(block[:len(block)/2])\n"},
	}},
}}

// wire are the rules of the frames between servers.
var wire = area{"blockrepl/core/wire", []mutation{
	{"ignore the sum of a frame's header", test("TestAFlippedBitInAnyByteIsFound"), edits{
		{"le.Uint32(b[28:]); got != want {", "le.Uint32(b[28:]); false {"},
	}},
	{"ignore the sum of a frame", test("TestAFlippedBitInAnyByteIsFound"), edits{
		{"got != h.sum {", "false {"},
	}},
}}
