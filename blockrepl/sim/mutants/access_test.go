package mutants

// localUsers holds the rules of the ports on loopback.
var localUsers = area{"cmd/blockrepl/loopback", []mutation{
	{"believe the owner of a closed socket", test("TestClosedSocketIsRefused"), edits{
		{"a.Inode == 0 || ", ""},
	}},
	{"let one user hold any number of refused connections", test("TestRefusedUserCannotCrowdOthersOut"), edits{
		{" || l.aside.Of(user)+n > asidePerUser", ""},
	}},
}}

// limitedDoors holds the checks on a door that may open only some volumes.
var limitedDoors = area{"cmd/blockrepl/limited", []mutation{
	{"believe the name that a door gives to an id", test("TestTunnelGoesByTheNamesThatTheVolumeHasNow"), edits{
		{"range b.server.Names(*id) {", "range b.server.Names(*id)[:0] {"},
	}},
	{"locate any volume by its id", test("TestDoorLearnsNothingOfOtherVolumes"), edits{
		{"case !g.allows(name):", "case name == \"\":"},
	}},
	{"send a command again after a server has died with it", test("TestOnlyAReadIsRepeatedAtAnotherServer"), edits{
		{"case r.Method != http.MethodGet:", "case r.Method == \"\":"},
	}},
}}
