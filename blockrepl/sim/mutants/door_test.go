package mutants

const doorSchedules = "TestFleet/doors"

// door holds the rules of doors and fences, on both sides of a tunnel.
var door = area{"blockrepl", []mutation{
	// A stale write never wins.
	{"resume a door's client after it has attached elsewhere", test(doorSchedules), edits{
		{"case t.Gen != 0 && rival.Gen > t.Gen && !own:", "case false && own:"},
	}},
	{"report a fence without raising the token", test(doorSchedules), edits{
		{"err != nil || newest >= token {", "err != nil || newest >= 0 {"},
	}},

	// No error reaches the client.
	{"pass the end of an upstream on to the client", test(doorSchedules), edits{
		{"w.disk.park(w)", "w.finish(fmt.Errorf(\"%v\", err))"},
	}},
	{"take a volume on a silent server for gone", test("TestVolumeIsGoneOnlyIfRemovedOrIfEveryServerDeniesIt"), edits{
		{"(removed || len(silent) == 0)", "true"},
	}},
}}
