package mutants

// standby holds the rules by which a standby can be activated at any instant, with a state that its source had (Y1 to Y6).
var standby = area{"blockrepl", []mutation{
	// Y1: only the follower writes.
	{"admit a writer to a standby", test("TestOnlyTheFollowerChangesAStandby"), edits{
		{"if !r.mayAttach(&m, rec.Origin) {", "if false {"},
	}},
	{"create a standby as an ordinary volume", test("TestNewStandbyTakesNoWriterAndCannotBeActivated"), edits{
		{"	return writers.Born(r.Settings.Get(roster.KeyStandby))", "	return writers.Born(r.Settings.Get(roster.KeyStandby + \"-\"))"},
	}},
	{"make the clone of a standby a standby", test("TestStandbyFollowsSizeOptionsSnapshotsAndName"), edits{
		{`KeyStandby + "= " + `, ""},
	}},

	// Y2: a stretch never shows.
	{"activate in the middle of a stretch", test("TestActivationInADirtyIntervalReturnsToTheLastConsistentState"), edits{
		{"	case state.DirtyInterval == nil:\n		return next, b, nil", "	case true:\n		return next, b, nil"},
	}},
	{"keep what a stretch wrote to added space", test("TestActivationInADirtyIntervalReturnsToTheLastConsistentState"), edits{
		{"old.SizeBytes; added > 0 {", "old.SizeBytes; added > 0 && false {"},
	}},
	{"take a snapshot in the middle of a stretch", test("TestActivationInADirtyIntervalReturnsToTheLastConsistentState"), edits{
		{"case rec != nil && r.snapshotsInconsistentState(rec):", "case false:"},
	}},
	{"remove the last whole state in a stretch", test("TestActivationInADirtyIntervalReturnsToTheLastConsistentState"), edits{
		{"return snapshot == ConsistentSnapshot && s.IsStandby()", "return false && snapshot == ConsistentSnapshot && s.IsStandby()"},
	}},
	{"offer a moment of a stretch", test("TestDirtyIntervalOffersNoMoment"), edits{
		{"case fill.Hides(seq):", "case false:"},
		{"case fill.Unseen, !sure && s != nil && (", "case false && !sure && s != nil && ("},
	}},
	{"activate before the first copy is complete", test("TestNewStandbyTakesNoWriterAndCannotBeActivated"), edits{
		{"case next.Has == writers.Moment{}:", "case false:"},
	}},
	{"rest before a replay has passed the earlier writes", test("TestBatchesEndAtConsistentStates"), edits{
		{"return x.From.Pos() == x.Upto.Pos() && ", "return "},
	}},
	{"replay over the writes of another past", test("TestBatchesEndAtConsistentStates"), edits{
		{"case r.Seq == b.during.Upto.Seq && r.Sum != b.during.Upto.Sum:", "case false:"},
	}},
	{"rest at a state of an earlier generation", test("TestBatchesEndAtConsistentStates"), edits{
		{" && x.From.Seq >= s.Source.Since && ", " && "},
	}},
	{"rest in the middle of the source's rollback", test("TestStandbyWaitsOutARollbackOfItsSource"), edits{
		{" && !x.Filling().IsOpen() && ", " && "},
	}},
	{"go back with a store that has lost records", test("TestStandbyKeepsWritesThatTheStoreHasLost"), edits{
		{"s.Has.Volume == at.Volume && at.Seq < s.Has.Seq", "false && at.Seq < s.Has.Seq"},
	}},
	{"believe a follower that another has replaced", test("TestMasterRefusesAStaleFollower"), edits{
		{", s.Vouches(next) && !(follower.Attached && follower.Server == origin):", ", follower.Attached && false:"},
	}},
	{"replace a standby's state that has changed", test("TestMasterRefusesAStaleFollower"), edits{
		{"case s != nil && s.Seq != next.Seq, ", "case "},
	}},
	{"write to a standby outside a stretch", test("TestMasterRefusesAStaleFollower"), edits{
		{" || r.isConsistentStandby() {", " {"},
	}},

	// H2: a volume that is being filled has no moments.
	{"restore half a rollback", test("TestHalfARollbackIsNoMoment"), edits{
		{"if err != nil || !fill.IsOpen() {", "if err != nil || true {"},
	}},
	{"store a base in the middle of a fill", test("TestBaseWaitsForTheEndOfAFillAndTheListOmitsIt"), edits{
		{" || hides(u.About().Fills, timeline.To.Seq) {", " {"},
	}},
	{"end an interrupted init with its detach", test("TestInterruptedInitIsNoMomentUntilItIsRepeated"), edits{
		{"	case b.Load == nil:\n", "	case true:\n"},
	}},

	// H5: a name opens what it opens at the source, or the activation fails.
	{"leave a cycle of names", test("TestStandbysFollowAnExchangeOfNames"), edits{
		{"name != wanted[l.ID] && len(claims[name]) > 0 {", "name != wanted[l.ID] && false {"},
	}},
	{"forget a missing standby with the archive", test("TestVolumeWithoutAStandbyIsRememberedAfterTheArchiveIsLost"), edits{
		{"stored.WithFindings(found); changed {", "stored.WithFindings(found); changed && false {"},
	}},
	{"activate a standby under a wrong name", test("TestStandbyUnderAnotherNameIsActivatedOnlyOnDemand"), edits{
		{"(misnamed || a.isClaimed(l.Name)) && !a.selectsExactly(l)", "misnamed && false"},
	}},
	{"take a lost answer to a conversion for a refusal", test("TestLostAnswerToAConversionMakesNoSecondStandby"), edits{
		{"x.volume, conversion); !client.IsRefusal(err) {", "x.volume, conversion); err == nil {"},
	}},
	{"take an undescribed successor for a new volume", test("TestUndescribedSuccessorGetsNoStandbyOfItsOwn"), edits{
		{"slices.Clone(c.undescribed)", "slices.Clone(c.undescribed[:0])"},
	}},

	// Promise 15: faults that the simulator of sites must find by name and time alone.
	{"restore a time from the volume that has the name now", test("TestSitesByName"), edits{
		{"Time: w.Time, Snapshot: w.snapshot}", "Snapshot: w.snapshot}"},
	}},
	{"activate exchanged volumes under their old names", test("TestSitesByName"), edits{
		{"y.moveAside(l, cmp.Or(wanted[l.ID], name))", ""},
		{"case y.nameOf(l) == w.Name:", "case true:"},
		{"if request.CheckName && answered != nil", "if false && answered != nil"},
	}},
	{"forget which volume a recovery replaces", test("TestSitesByName"), edits{
		{"Origin: terms.Origin{Volume: p.Image.Owner}}", "Origin: terms.Origin{}}"},
	}},
	{"follow a volume that one of this cluster's has replaced", test("TestSitesByName"), edits{
		{"history.Without(replacedIn(c)...)", "history"},
	}},
	{"restore a number in the middle of a fill", test("TestSitesByName"), edits{
		{"	fill, err := p.fillAtEnd(ctx)\n", "	fill, err := writers.Fill{}, error(nil)\n"},
	}},

	// Y4 to Y6.
	{"activate without the rest of the archive", test("TestPolicySelectsVolumesAndOutlivesEveryServer"), edits{
		{"			err = x.catchUp(ctx)\n", ""},
	}},
	{"admit a new writer to a superseded volume", test("TestSupersededVolumeSparesItsClientsAndAdmitsNoOther"), edits{
		{"return !returns || !slices.Contains(", "return returns && !slices.Contains("},
	}},
	{"make a superseded volume a standby unasked", test("TestSupersededVolumeSparesItsClientsAndAdmitsNoOther"), edits{
		{"return p.command == nil && x.action == client.FollowConverts })", "return false })"},
	}},
	{"obey a successor of an earlier generation", test("TestWayBackMovesAtMostTwiceWhatHasChanged"), edits{
		{"(d.Generation() > generation || by == nil", "(true || by == nil"},
	}},
	{"overlook a second activated standby", test("TestTwoActivatedStandbysSupersedeEachOther"), edits{
		{" || by == nil && d.Generation() == generation)", ")"},
	}},
	{"activate before the store lists the last records", test("TestPlannedSwitchWaitsForALaggingList"), edits{
		{"again := time.Since(began) < x.patience()", "again := time.Since(began) < 0"},
	}},
	{"fetch every chunk on the way back", test("TestPatchFetchesOnlyWhatTheStandbyLacks"), edits{
		{"kin = p.kinshipWith(ctx, base)", "_ = base"},
		{"v.same, err = c.isPresent(ctx, x)", "_ = c"},
	}},
}}
