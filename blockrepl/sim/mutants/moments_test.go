package mutants

// moments holds the rules by which a reader gets no other state than it has asked for.
var moments = area{"blockrepl", []mutation{
	{"give the state before a gap as the newest", test("TestNewestStateBehindAGapIsNotReplacedByAnOlderOne"), edits{
		{"	case r.Lost:\n\t\treturn errOlder", "	case false:\n\t\treturn errOlder"},
	}},
	{"restore a time without its unsent writes", test("TestTimeAfterTheEndOfABackupIsNotReplacedByThatEnd"), edits{
		{"written = h.Time <= q.Until", "written = false"},
	}},
	{"give the origin of a written volume as its state", test("TestVolumeWithoutABaseIsRestoredFromItsOrigin"), edits{
		{"r.Seq > after && r.Kind.ChangesImage()", "false"},
	}},
	{"restore unasked from a base before a break", test("TestRestoreFromABaseBeforeABreakNeedsAcceptLoss"), edits{
		{" || p.Base.From.Seq < h.UnjudgedBreak()", ""},
	}},
	{"reconnect a disk by its snapshot's name", test("TestDiskNeverReachesTheNextSnapshotOfItsName"), edits{
		{"CheckNumber(NumberOf(s.resolved.Description), ", `CheckNumber("", `},
	}},
	{"reconnect a device by its snapshot's name", test("TestDeviceNeverReachesTheNextSnapshotOfItsName"), edits{
		{"a.pin = cmp.Or(a.pin, number)", ""},
	}},
}}

// openMoments holds the rules by which a server keeps an NBD client at the snapshot that it has opened.
var openMoments = area{"cmd/blockrepl/daemon", []mutation{
	{"reconnect a process by its snapshot's name", test("TestProcessNeverReachesTheNextSnapshotOfItsName"), edits{
		{"t.Number = cmp.Or(t.Number, number)", "t.Number = cmp.Or(t.Number)"},
	}},
	{"admit a client that reconnects by a snapshot's name", test("TestClientThatReconnectsOpensAnEarlierMomentOnlyByAFixedName"), edits{
		{"mayBeReused := client.ValidSnapshot(want.At) &&", "mayBeReused := false &&"},
	}},
}}
