package mutants

// proving holds the rules by which a backup or a standby that differs from its volume is found and mended (E3, E4).
var proving = area{"blockrepl", []mutation{
	{"vouch for a backup whose sender alone knows of a difference", test("TestProofMendsAnIdleVolumeThatChangedWithoutARecord"), edits{
		{"if r.hasNews.Swap(false) {", "if false {"},
	}},
	{"compare a snapshot only hours after an outage", test("TestSnapshotIsComparedSoonAfterALongOutage"), edits{
		{"longest := baseRetry", "longest := ProofEvery / 4"},
	}},
	{"give manifests of one instant the same digest", test("TestHeartbeatsTellManifestsOfOneInstantApart"), edits{
		{"return last.Add(time.Nanosecond)", "return last"},
	}},
	{"prefer the name in a manifest of the same instant", test("TestDescriptionNamesTheVolumeUnlessTheManifestIsOfALaterInstant"), edits{
		{"h.Written.Sub(e.Written) > archive.SameInstant", "h.Written.After(e.Written)"},
	}},
	{"vouch for a backup without a new audit", test("TestBackupWaitNoticesLostRecordsAndASnapshotsLostBase"), edits{
		{"a.demands.begin(time.Now())", "a.demands.begin(time.Now()) }; if false {"},
	}},
	{"never compare an idle volume", test("TestProofMendsAnIdleVolumeThatChangedWithoutARecord"), edits{
		{"unproven || now.Sub(w.seenAt) >= min(ProofEvery, 2*a.o.Bases)", "unproven"},
	}},
	{"ask the store about an unchanged volume", test("TestProofOfAnUnchangedVolumeAsksNoStore"), edits{
		{"last.Matches(at, measured.Digests.Total())", "last.Matches(at, measured.Digests.Total()) && false"},
	}},
	{"blame the backup for the sender's own copy", test("TestProofDoesNotBlameTheBackupForTheSendersOwnCopy"), edits{
		{"err == nil && !right", "err == nil && !right && false"},
	}},
	{"leave the wrong base of a snapshot", test("TestProofMendsASnapshotsBaseWithLaterData"), edits{
		{"a.proving.mendingOf(s.Snapshot) != nil", "a.proving.mendingOf(s.Snapshot) != nil && false"},
	}},
	{"leave a standby's wrong copy of a snapshot", test("TestProofMendsAStandbyAndItsSnapshot"), edits{
		{"concerns(own)", "concerns(own) && false"},
	}},
	{"activate a standby without what its source has mended", test("TestActivationFetchesWhatTheSourceHasJustMended"), edits{
		{" || x.missedMending() > 0", ""},
	}},
	{"prove a standby by a base from before a break", test("TestStandbyIsNotProvenByABaseFromBeforeABreak"), edits{
		{"return base.From.Seq < s.Has.Break", "return base.From.Seq < s.Has.Break && false"},
	}},
	{"ignore that a record overwrites a block in part", test("TestProofsSucceedUnderWritesResizesAndFailovers"), edits{
		{"off%archive.BlockBytes != 0 && !c.tally.Has(block)", "off%archive.BlockBytes != 0 && !c.tally.Has(block) && false"},
	}},
	{"count a block after the applier has changed it", test("TestCensusCountsOneStateWhileRecordsAreApplied"), edits{
		{"\ta.census.Load().beforeApplying(recs)\n", ""},
	}},
	{"leave the comparison of a new base to a sender that fails", test("TestBaseIsUnprovenUntilAnotherServerStepsIn"), edits{
		{", st.Proof != nil && st.Proof.Failure != \"\":", ":"},
	}},
	{"only sample the partly written blocks", test("TestEveryPartlyWrittenBlockIsComparedIfBasesAreRare"), edits{
		{"c.volume.Thorough || ", ""},
	}},
	{"prove all volumes at once", test("TestManyVolumesAreProvenTwoAtATime"), edits{
		{"Gap: tickEvery, Limit: jobs.AtMost(2),", "Gap: tickEvery,"},
	}},
	{"give a comparison up after a few failed requests", test("TestComparisonOutlastsARunOfFailedRequests"), edits{
		{"p.Archive.Store = objstore.WithRetries(p.Archive.Store, objstore.CommandPatience, nil)", ""},
	}},
	{"restore from a rebuilt manifest unasked", test("TestRestoreRefusesWhatARebuiltManifestHasForgotten"), edits{
		{" || p.isForgotten(h)", ""},
	}},
	{"vouch for a snapshot that a rebuilt manifest has forgotten", test("TestBackupWaitVouchesForASnapshotFromBeforeALostManifest"), edits{
		{"a.up.Forgets(s.Number) ||", "false ||"},
	}},
	{"count a proof that a rebuilt manifest lacks", test("TestBackupWaitCountsOnlyAStoredProofAfterALostManifest"), edits{
		{"st.Proof != nil && a.up.OwesProof()", "false"},
	}},
	{"never store an adopted proof after a failure", test("TestBackupWaitCountsOnlyAStoredProofAfterALostManifest"), edits{
		{"a.proving.unsaved.Store(false)", "unsaved := a.proving.unsaved.Swap(false)"},
		{"if err != nil { // also if this server has changed nothing", "if unsaved && err != nil { //"},
	}},
	{"ignore the proof of a volume that went back", test("TestProofAfterARebuiltManifestCountsForAVolumeThatWentBack"), edits{
		{"min(cmp.Or(p.Earliest, at.Seq), at.Seq)", "cmp.Or(p.Earliest, at.Seq)"},
	}},
	{"count a proof for an abandoned branch", test("TestProofAfterARebuiltManifestCountsForAVolumeThatWentBack"), edits{
		{"p.aside = aside", ""},
	}},
	{"rebuild a manifest without its abandoned chains", test("TestRebuiltManifestListsTheAbandonedChain"), edits{
		{"u.SuspectFork() // the lost manifest", "// the lost manifest"},
	}},
	{"inherit the ranges that differ", test("TestBlockThatTheRecordOfChangesOmitsIsFoundAndMended"), edits{
		{"\tp = k.o.Mending.distrust(p)\n", ""},
	}},
	{"restore a range that does not match its digest", test("TestRestoreChecksItsBaseAgainstTheStoredDigests"), edits{
		{"i >= c.from && digest != c.want[i]", "i >= c.from && digest != c.want[i] && false"},
	}},
}}
