package mutants

// clusterTime holds the rule that one wrong clock dates nothing.
var clusterTime = area{"blockrepl/cluster/trust/clocks.go", []mutation{
	{"use this host's clock against the majority", test("TestClusterTimeFollowsTheMajority"), edits{
		{"last.confirmed && !agree(own, now)", "false"},
	}},
}}

// timeOrder holds the rules by which a time finds the right moment or is refused.
var timeOrder = area{"blockrepl/core/stamps/stamps.go", []mutation{
	{"overlook a later record with an earlier time", test("TestTimeFindsItsPlaceOrIsRefused"), edits{
		{"after.Time.Sub(s.Time) > Slack", "false"},
	}},
	{"trust a record that is dated before its predecessors", test("TestTimeFindsItsPlaceOrIsRefused"), edits{
		{"latest.Time.Sub(before.Time) > Slack", "false"},
	}},
}}

// scheduling holds the rule that a wrong clock removes no scheduled snapshot.
var scheduling = area{"blockrepl/snapshot/schedule/schedule.go", []mutation{
	{"count a snapshot whatever its time", test("TestRestartsWithAWrongClockRemoveNothing"), edits{
		{"if counts[i] {", "if counts[i] || !b.Lost {"},
	}},
}}

// keepingHeld holds the rule that only a command that names it removes a held snapshot.
var keepingHeld = area{"blockrepl/snapshot", []mutation{
	{"expire a held snapshot", test("TestHeldSnapshotOutlivesItsRetentionUntilItIsReleased"), edits{
		{"b.Left <= d && s.holds(b.Name):", "false:"},
	}},
	{"follow a server that has expired a held snapshot", test("TestHoldOutranksTheEndOnAnotherServer"), edits{
		{"!b.Partial && !b.Held() && !goesBack", "!b.Partial && !goesBack"},
	}},
	{"remove a snapshot that was held after the check", test("TestRemovalUnlessHeldSparesALateHoldAlsoInAReplay"), edits{
		{"return !b.Held() && b.HoldSeq < seq", "return true"},
	}},
}}
