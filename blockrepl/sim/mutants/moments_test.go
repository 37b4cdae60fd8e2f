package mutants

// momentsOfClients holds the rules by which the product's own clients keep the snapshot that they have opened.
var momentsOfClients = area{"blockrepl", []mutation{
	{"reconnect a disk by its snapshot's name", test("TestDiskNeverReachesTheNextSnapshotOfItsName"), edits{
		{"NumberOf(s.resolved.Description), ", ""},
	}},
	{"reconnect a device by its snapshot's name", test("TestDeviceNeverReachesTheNextSnapshotOfItsName"), edits{
		{"a.pin = client.NumberOf(conn.info.Description)", ""},
	}},
}}

// momentsOfOthers holds the rules by which a server keeps other clients at the snapshot that they have opened.
var momentsOfOthers = area{"cmd/blockrepl/daemon", []mutation{
	{"reconnect a process by its snapshot's name", test("TestProcessNeverReachesTheNextSnapshotOfItsName"), edits{
		{"	v.Export.At = first.Export.At\n", "	v.Export.Reconnects = false\n"},
	}},
	{"admit a client that reconnects by a snapshot's name", test("TestClientThatReconnectsOpensAnEarlierMomentOnlyByAFixedName"), edits{
		{"want.Reconnects && client.ValidSnapshot(want.At) ||", ""},
	}},
}}
