package mutants

// detours holds the rules by which a slave takes records from another slave.
var detours = area{"blockrepl/link/detour", []mutation{
	{"take passed records from any server", test("TestOnlyAnnouncedRecordsAreTaken"), edits{
		{"via != d.Via || ", ""},
	}},
	{"take passed records with other checksums", test("TestOnlyAnnouncedRecordsAreTaken"), edits{
		{"rec.Pos() != want", "rec.Seq != want.Seq"},
	}},
	{"wait for a relay for ever", test("TestTargetReportsALateRelayAndThenGivesUp"), edits{
		{"if s.reported {", "if false {"},
	}},
}}
