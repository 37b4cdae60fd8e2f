package mutants

const (
	doorSchedules = "TestFleet/doors"
	takeovers     = "TestTakeovers"
)

// door holds the rules of doors and fences, on both sides of a tunnel.
var door = area{"blockrepl", []mutation{
	// A stale write never wins.
	{"resume a door's client after it has attached elsewhere", test(doorSchedules), edits{
		{"case t.Gen != 0 && rival.Gen > t.Gen && !own:", "case false && own:"},
	}},
	{"report a fence without raising the token", test(doorSchedules), edits{
		{"err != nil || newest >= token {", "err != nil || newest >= 0 {"},
	}},

	// A client that has lost the volume has lost it for good.
	{"ask for the takeover at each reconnect", test(takeovers), edits{
		{"t.token, t.takeover && !t.begun()", "t.token, t.takeover"},
		{"name.Since = cmp.Or(t.since, sinceUnknown)", "if !t.takeover { name.Since = cmp.Or(t.since, sinceUnknown) }"},
	}},
	{"let a client return once its successor has left", test(takeovers), edits{
		{"t.Guarded(c) && later &&", "by.Attached && t.Guarded(c) && later &&"},
	}},
	{"take the volume over only at the first write", test(takeovers), edits{
		{"return c.claims }", "return false }"},
	}},
	{"let a door take the volume over only at the first write", test(takeovers), edits{
		{"claims := !l.Info.ReadOnly && (l.claims || export.Takeover)", "claims := false"},
	}},
	{"take a namesake's attachment for one's own", test(takeovers), edits{
		{"e.Identity == c.Identity && e.Token&tagMask == c.Token&tagMask", "e.Identity == c.Identity"},
	}},
	{"begin a new tenure when attach is started again", test(takeovers), edits{
		{"_, err := fmt.Sscanf(saved, tenureFormat, &t.token, &t.since); err != nil {", "true {"},
	}},
	{"check a tenure only when the connection opens", test(takeovers), edits{
		{"(a.internal || r.guard(a, &m))", "true"},
	}},
	{"trust a lagging server's check of a tenure", test("TestAttachOfALaggingSlaveCannotPassATakeover"), edits{
		{"m.Fence = min(fence, cmp.Or(m.Fence, fence))", "_ = fence"},
	}},

	// No error reaches the client.
	{"pass the end of an upstream on to the client", test(doorSchedules), edits{
		{"w.disk.park(w)", "w.finish(fmt.Errorf(\"%v\", err))"},
	}},
	{"take a volume on a silent server for gone", test("TestVolumeIsGoneOnlyIfRemovedOrIfEveryServerDeniesIt"), edits{
		{"(removed || len(silent) == 0)", "true"},
	}},
}}
