package mutants

const (
	delayedFirstWrites = "TestDelayedFirstWriteNeverWins"
	lateWriters        = "TestPathsAndMigrationTargetsMayWriteLate"
	barredNames        = "TestDisplacedNameIsBarredUntilItIsAdmitted"
	secondStarts       = "TestSecondStarts"
)

// fixedNames holds the rules that fence clients with a fixed export name, such as QEMU and nbd-client.
var fixedNames = area{"blockrepl", []mutation{
	{"carry out a first write after a later connection has attached", test(delayedFirstWrites), edits{
		{"return theirs.After(h)", "return false"},
	}},
	{"order handshakes by each server's own clock", test(delayedFirstWrites), edits{
		{"Time: v.masterTime(ctx)}", "Time: v.host.Wall().UnixNano()}"},
	}},
	{"let a client that reconnects share its old attachment", test(delayedFirstWrites), edits{
		{"if r.Export.ReadOnly || r.Export.Reconnects {", "if r.Export.ReadOnly {"},
	}},
	{"carry out a write that QEMU has repeated at the same door", test(delayedFirstWrites), edits{
		{"if d.wasRepeated(r) {", "if false {"},
	}},
	{"leave the first write of a client that reconnects to the member", test("TestFirstAttachOfAClientThatReconnectsNamesItsHandshake"), edits{
		{"trail.Gen = l.disk.openedAt", "trail.Gen = 0"},
	}},
	{"refuse a first write after an earlier connection has attached", test(lateWriters), edits{
		{"return h.Time > o.Time", "return true"},
	}},
	{"close the path that a multipath device has opened first", test(lateWriters), edits{
		{"return sameClient && !info.Resends", "return false && sameClient && !info.Resends"},
	}},
	{"wait for no hang-up after an overtaken first write", test("TestDelayedFirstWriteOfAReattachedDeviceNeverWins"), edits{
		{"clock.Sleep(ctx, hangUpWait)", "clock.Sleep(ctx, time.Nanosecond)"},
	}},
	{"carry out a takeover that arrives late", test("TestLateTakeoverDisplacesNoLaterConnection"), edits{
		{"err = c.checkTakeover(ctx, t.First)", "err = nil"},
	}},
	{"date a greeting without the wall clocks", test("TestTakeoverAtADoorMayFollowAnotherAtOnce"), edits{
		{"return byWall", "return earliest"},
	}},

	{"bar nobody at a takeover", test(barredNames), edits{
		{"case m.Takeover && !isReserved(m.Identity):", "case false:"},
	}},
	{"take a broken connection for a clean end", test(barredNames), edits{
		{"e.Standing == Expected && !m.Broken", "e.Standing == Expected"},
	}},
	{"lift a bar when the name comes with a token", test(barredNames), edits{
		{"case t.IsBarred(m.Identity):", "case false:"},
	}},
	{"let a barred QEMU repeat its takeover", test(barredNames), edits{
		{"info.Takeover && !info.Resends", "info.Takeover"},
	}},
	{"trust a slave's check of a bar", test("TestMasterRefusesABarredClientOfASlave"), edits{
		{"m.OwnToken() == 0 && !m.Takeover && r.IsBarred(m.Identity)", "false"},
	}},
	{"bar nobody at a rollback", test("TestRollbackBarsTheClientsThatItDisconnects"), edits{
		{"order.Bars = users.Bars()", "order.Bars = nil"},
	}},
	{"announce no client before its first write", test("TestMigratedVMIsShutOutBeforeItsFirstWrite"), edits{
		{"disk.arrive()", ""},
	}},
	{"bar nobody at the end of a split brain", test("TestResolveBarsTheClientsThatItDisconnects"), edits{
		{"bars := r.barsOfOtherSide(disconnect)", "bars := r.barsOfOtherSide(nil)"},
	}},

	{"detach a client whose connection a server has closed", test("TestOnlyTheClientEndsItsAttachment"), edits{
		{"if a.stays && broken {", "if false {"},
	}},
	{"free the old name of a quiet client", test("TestOldNameIsKeptUntilItsClientHasLeft"), edits{
		{"|| l.hasQuietClient(ctx, v, &d) {", "{"},
	}},
	{"leave no bars on the name of a removed volume", test("TestBarsPassToTheNextVolumeOfTheName"), edits{
		{"l.leaveBars(ctx, &d, d.Names(), l.cutOff(ctx, &d, &at, skip))", ""},
	}},

	{"let a client with an outdated view attach", test(secondStarts), edits{
		{"if r.clientMaps.Numbered.HasOutdatedView(&m, r.last.Seq) {", "if false {"},
	}},
	{"forget a view with its connection", test(secondStarts), edits{
		{"now.outdates(m.View) || now.outdates(arrival.View)", "now.outdates(m.View) || arrival.View == 1<<63"},
	}},
	{"let anybody write beside a VM that has migrated", test(secondStarts), edits{
		{"keeper, _ := clients.Keeper()", "var keeper writers.Arrival"},
	}},
	{"take the first sector for data", test(secondStarts), edits{
		{"off+int64(len(p)) > probedBytes", "off+int64(len(p)) > 0"},
	}},

	{"begin a tenure without a master", test("TestTenureBeginsOnlyUnderAMaster"), edits{
		{"if info.Begin && !c.settled {", "if false {"},
	}},
	{"serve a new connection under an old lease", test("TestNewConnectionDoesNotTrustAnOldLease"), edits{
		{"&& p.answeredBeat < since", "&& false"},
	}},
}}
