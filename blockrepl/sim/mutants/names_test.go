package mutants

// names holds rules N1 to N6 of the directory.
var names = area{"blockrepl", []mutation{
	{"let a stale master's report undo a removal", test("TestOneAuthorityCannotUndoAnother"), edits{
		{"Naming: Later(v.Naming.Compare(o.Naming), v.Naming, o.Naming)", "Naming: Later(v.CompareRoster(o.Epoch, o.Number), v.Naming, o.Naming)"},
	}},
	{"pass a volume's label on to its clone", test("TestLabelStaysTextAndTouchesNoOtherKey"), edits{
		{` + KeyLabel + "= "`, ""},
	}},
	{"give a name back to the original of a moved volume", test("TestRemovedCopyLeavesItsNameOnlyToALivingOriginal"), edits{
		{"h.outlivers(t, q), h.endedOriginals", "h.endedOriginals"},
	}},
	{"take a rehearsal for a move", test("TestNameAndTimeGiveTheVolumeThatClientsSaw"), edits{
		{"lives := v.own && v.last()", "lives := v.last()"},
	}},
	{"give a removed volume's name to its rehearsal", test("TestRehearsalNeverTakesANameFromTheReadersOwnVolume"), edits{
		{", h.endedOriginals(t, q))", ")"},
	}},
	{"ignore the names that an archive has missed", test("TestNameIsRefusedForATimeWhoseHolderTheArchiveHasMissed"), edits{
		{"v.missed = missed", ""},
	}},
	{"grant a claimed name again", test("TestNameIsGrantedOnce"), edits{
		{"ok && o.Volume != c.Volume && g.inForce(o, now) {", "ok && o.Volume != c.Volume && false {"},
	}},
	{"take half of the servers for a majority", test("TestHalfIsNoMajority"), edits{
		{"return e.Voters/2 + 1 - (e.Voters - len(e.Missing))", "return (e.Voters+1)/2 - (e.Voters - len(e.Missing))"},
	}},
	{"open a name that no majority has stored", test("TestRenameIsUndoneIfNameIsTakenConcurrently"), edits{
		{"n.Name == name && !n.Pending ||", "n.Name == name ||"},
	}},
	{"believe the own directory about a name", test("TestReturningServerNeverOpensTheOldVolumeByAReusedName"), edits{
		{"	case !fresh:\n		return record.VolumeID{}, l.errUnconfirmed(name)", "	case !fresh && err != nil:\n		return record.VolumeID{}, l.errUnconfirmed(name)"},
	}},
	{"need the cluster's majority to open a volume", test("TestVolumeOpensWithItsOwnMajorityButChangesNeedTheClusters"), edits{
		{"			byMaster = proposed\n			cancel()", "			_ = proposed"},
	}},
	{"free an old name that the roster still has", test("TestOldNameIsFreeOnlyOnceEveryMasterKnows"), edits{
		{"v.SetSettings(ctx, next.Naming.Settings()); err != nil {", "v.SetSettings(ctx, next.Naming.Settings()); err != nil && false {"},
	}},
	{"free the name of a volume that may still get a master", test("TestRemovedVolumeKeepsItsNameUntilHalfOfItsMembersStop"), edits{
		{"case !force && !d.Blocks(func(id record.ServerID) bool { return slices.Contains(stopped, id) }):", "case len(stopped) < 0:"},
	}},
	{"open one of two volumes with one name", test("TestGivenUpVolumeStaysRemovedAndAForcedNameIsAConflict"), edits{
		{"	case len(ids) > 1:\n		return record.VolumeID{}, &ConflictError{name, ids}", "	case len(ids) > 1:\n		return ids[0], nil"},
	}},
	{"let a given-up volume return", test("TestGivenUpVolumeStaysRemovedAndAForcedNameIsAConflict"), edits{
		{"d.Change += directory.GiveUpStep", "_ = directory.GiveUpStep"},
	}},
	{"keep a former member's copy", test("TestReturningServerNeverOpensTheOldVolumeByAReusedName"), edits{
		{"return l.isOutside(d, st) && !d.ForkedFrom(&st.Roster, l.ID)", "return false"},
	}},
	{"keep a blank copy that was replaced", test("TestBlankCopyOfANonMemberIsDroppedUnlessItIsInvited"), edits{
		{"return taskDropBlank", "return 0"},
	}},
	{"take a peer's refusal for the same volume", test("TestRefusalOfAPeerDoesNotConfirmItsVolume"), edits{
		{"case err != nil && l.Directory.Sees(from).Plain:", "case err != nil:"},
	}},
	{"give a removal no number", test("TestRestoreBringsBackTheNamesakeThatWasRemovedLast"), edits{
		{"	d.Removal++\n", ""},
	}},
	{"lose the image of a former copy in a rename", test("TestRenamedVolumeHealsOntoItsFormerCopy"), edits{
		{"kept.Rename(e.Name) // the image keeps its path", "kept.Name = e.Name"},
	}},
	{"list only the volumes that commands create", test("TestDirectoryIsBuiltFromWhatTheServersHave"), edits{
		{"if !known && st.Serving || known &&", "if known &&"},
	}},
}}
