package mutants

// storing holds the rules by which log segments appear in order, and by which locked backups can be found.
var storing = area{"blockrepl/backup/archive", []mutation{
	{"let a log segment overtake its predecessor", test("TestSegmentsAppearInOrderWhateverFails"), edits{
		{"turn = before.wait\n", "turn = nil\n"},
	}},
	{"believe an object's own time at any store", test("TestAsOfFindsVersionsWhoseLocksWereExtendedLater"), edits{
		{" && !earliest.After(p.at) {", " && !earliest.After(latest) {"},
	}},
	{"believe an object's own time at Ceph", test("TestAsOfRefusesAVersionThatOnlyItsWriterDates"), edits{
		{"if yes && earliest.IsZero() &&", "if false && earliest.IsZero() &&"},
	}},
	{"believe a receipt from after --as-of", test("TestReceiptsDateVersionsAtCeph"), edits{
		{"!v.Time.After(p.at) && v.Time.After(r[key])", "v.Time.After(r[key])"},
	}},
	{"believe the receipt of an outdated content", test("TestReceiptsDateVersionsAtCeph"), edits{
		{"return before.Time.Add(OverlapMax)", "return before.Time"},
	}},
	{"doubt an upload that began after --as-of", test("TestReceiptsDateVersionsAtCeph"), edits{
		{"sent.After(p.at)", "sent.After(v.Time.Add(time.Hour))"},
	}},
	{"believe a clock that may be fast", test("TestAsOfAllowsForAFastClockAtCeph"), edits{
		{"horizon := p.at.Add(objstore.SignatureSkewMax)", "horizon := p.at"},
	}},
	{"let a receipt bring an older manifest back", test("TestReceiptBringsNoOlderManifestBack"), edits{
		{"!rivalBy.Written.After(chosenBy.Written)", "!rivalBy.Written.After(chosenBy.Written.Add(24*time.Hour))"},
	}},
	{"take a race of two servers for a replay", test("TestAsOfTellsARaceOfServersFromAReplay"), edits{
		{"first.Server != second.Server", "false"},
	}},
	{"let a receipt overtake its predecessor", test("TestSegmentsTravelTogetherAtCeph"), edits{
		{"receiptTurn = before.waitForReceipt", ""},
	}},
	{"upload one log segment at a time at Ceph", test("TestSegmentsTravelTogetherAtCeph"), edits{
		{"receiptTurn = before.waitForReceipt", "receiptTurn = turn"},
	}},
	{"take a proxy's refusal for a bucket without lock", test("TestAsOfRefusesAVersionThatOnlyItsWriterDates"), edits{
		{"s.CheckLock(ctx), objstore.ErrNeverLocked)", "s.CheckLock(ctx), objstore.ErrNoLock)"},
	}},
	{"forget the earlier moments of a cold manifest", test("TestBackupsGoOnAfterARestartWithColdObjects"), edits{
		{"h.Timelines = timelinesOf(", "_ = timelinesOf("},
	}},
}}

// objectStores holds the rules by which a bucket holds back, locks and lists objects.
var objectStores = area{"blockrepl/backup/objstore", []mutation{
	{"send the end of an upload before its turn", test("TestHeldUploadAppearsOnlyInItsTurn"), edits{
		{"h.send(heldBack(r))", "h.send(r)"},
	}},
	{"believe that an accepted upload has its lock", test("TestObjectIsLockedIfItsUploadCannotCarryTheLock"), edits{
		{"carried = carried && s.keepsLocks(ctx, name, want)", ""},
	}},
	{"keep quiet about an upload without a lock", test("TestUnlockedUploadIsReportedUntilItIsLocked"), edits{
		{"u.volumes[id] = v", ""},
	}},
	{"take empty pages of a listing for silence", test("TestListingPassesPagesOfDeleteMarkers"), edits{
		{"p.empty++\n\tp.moved()", "p.empty++"},
	}},
}}

// retaining holds the rule by which a weak object lock is reported.
var retaining = area{"blockrepl/backup/retention", []mutation{
	{"report the configured mode of a lock", test("TestRetainerReportsTheModeThatTheObjectsHave"), edits{
		{"r.weak = name", ""},
	}},
}}
