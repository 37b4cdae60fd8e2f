package mutants

// expiry holds the rules by which backups stay while a reader or another volume needs them.
var expiry = area{"blockrepl/backup/retention", []mutation{
	{"delete the chunks of a reader that came late", test("TestReaderThatRacesADeleterFinishesOrNeverBegins"), edits{
		{"return !stranded, objstore.DeleteLeftovers(", "return !stranded || true, objstore.DeleteLeftovers("},
	}},
	{"judge pins by the host's clock", test("TestEveryDeleterHonorsAPinUntilItEnds"), edits{
		{"needs, err := x.Keep.needs(ctx, a, storeNow)", "needs, err := x.Keep.needs(ctx, a, now)"},
	}},
	{"believe the time of a removal", test("TestBackupsOfARemovedVolumeExpireOnlyIfOldAndUnneeded"), edits{
		{"stamps[a.Volume.String()], storeNow) {", "stamps[a.Volume.String()], storeNow) && false {"},
	}},
	{"use a catalog that is older than the pins", test("TestPrunerSparesAPinThatADescriptionReplacesBetweenTwoVolumes"), edits{
		{"!maps.Equal(stamps, n.stamps) ||", "!maps.Equal(stamps, stamps) ||"},
	}},
	{"delete the state that a clone shares", test("TestEveryDeleterSparesTheStateOfAClone"), edits{
		{"return append(restored, clones...),", "return append(restored, clones[:0]...),"},
	}},
	{"expire a removed clone before keep_removed", test("TestRemovedCloneStaysForKeepRemoved"), edits{
		{">= max(keep.Age, keep.Removed)", ">= keep.Age"},
	}},
}}

// archiveLocks holds the rules by which locks and descriptions keep a deleter from the backups that others need.
var archiveLocks = area{"blockrepl/backup/archive", []mutation{
	{"use a name whose deletion is in flight", test("TestFrozenPrunerHitsNoLaterBase"), edits{
		{"s != nil && contains(s.retired, sum)", "false"},
	}},
	{"free a name whose deletion has failed", test("TestLateDeletionHitsNoLaterBase/failed_pruning"), edits{
		{"l.unconfirmed.Store(true)", "l.unconfirmed.Store(false)"},
	}},
	{"free a name whose deletion was retried", test("TestLateDeletionHitsNoLaterBase"), edits{
		{"objstore.NoteRetries(ctx, &l.unconfirmed)", "ctx"},
	}},
	{"publish a base whose chunks were retired during a pause", test("TestPausedServerPublishesNoBaseWithARetiredChunk"), edits{
		{"return nil, present.lacks(sum)", "return nil, nil"},
	}},
	{"delete old garbage after another server's base", test("TestPausedDeleterStopsOnlyIfABaseWasStoredMeanwhile"), edits{
		{"base.Time.After(*l.lapse)", "base.Time.IsZero()"},
	}},
	{"publish a base unchecked after its lock has lapsed", test("TestPausedServerPublishesABaseOnlyIfItsChunksAreLeft"), edits{
		{"return l.a.complete(ctx, b)", "return nil"},
	}},
	{"count a failed renewal of a lock", test("TestLostLockStaysLostWhileAnotherServerHoldsIt"), edits{
		{"l.renewed = renewed", "_ = renewed"},
	}},
}}

// verifyingBackups holds the rule by which a check of backups tells pruning from damage.
var verifyingBackups = area{"blockrepl/backup/restore", []mutation{
	{"report expired objects as damage", test("TestVerifyDoesNotTakePruningForDamage"), edits{
		{"|| try == verifyTries {", "|| try == 1 {"},
	}},
}}
