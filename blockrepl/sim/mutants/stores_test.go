package mutants

// diskStores holds the rules by which a disk keeps its copies whole, and the data directory their votes.
var diskStores = area{"blockrepl", []mutation{
	{"reveal a vote that the data directory lacks", test("TestVoteWaitsForTheDataDirectory"), edits{
		{"if datadir.VoteOf(&a.state.Hard) == a.home.Vote && ", "if "},
	}},
	{"forget the votes given without the store", test("TestMemberKeepsItsVotesWhileItsStoreIsAway"), edits{
		{"own.Hard, own.Memory = mergeVotes(own.Hard, &kept.Hard), kept.Memory", ""},
	}},
	{"believe a store that lacks a vote", test("TestStoreThatWentBackInTimeIsNotBelieved"), edits{
		{"loss := lossOf(&home, &own.Hard, c.Log.Last())", `loss := ""`},
	}},
	{"believe a disk that is older than its log", test("TestDiskThatWentBackInTimeWithoutItsLogIsNotBelieved"), edits{
		{"err = v.distrustOlderDisk(start)", ""},
	}},
	{"believe an older disk that has lost its checksums", test("TestDiskThatWentBackInTimeWithoutItsLogIsNotBelieved"), edits{
		{"older || st.LacksStamp(v.ID(), least)", "older"},
	}},
	{"replace a missing journal of a disk unasked", test("TestLostJournalOfADiskIsReplacedOnlyOnRequest"), edits{
		{"MustExist: mustExist, Abandonable: true", "Abandonable: true"},
	}},
	{"keep the log of a rebuilt copy", test("TestLogsOfARebuiltOrDeletedCopyLeaveTheDisk"), edits{
		{"if err != nil || home == st.ID {", `if err != nil || home != "" {`},
	}},
	{"move a log without its anchor", test("TestPowerCutAtEveryStepOfAMoveLeavesOneWholeCopy"), edits{
		{"err = m.anchor.Save(m.records.to.Last())", ""},
	}},
}}
