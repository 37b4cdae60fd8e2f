package mutants

// sharing holds the rules G1 to G18 by which gateways serve a share, and those of a share's state.
var sharing = area{"blockrepl", []mutation{
	{"count the lease of an address from the answer", test("TestOldAnswersAreIgnored"), edits{
		{"g.leaseEnd = sentAt + Lease", "g.leaseEnd = max(now, sentAt) + Lease"},
	}},
	{"obey the answer to a report of an earlier phase", test("TestOldAnswersAreIgnored"), edits{
		{"if number <= g.staleThrough {", "if number == 0 {"},
	}},
	{"answer while an earlier holder's lease lasts", test("TestShareMovesOnceAndInTime/hung_and_unheard"), edits{
		{"g.answersUntil = m.now + Lease + leaseSlack", "g.answersUntil = m.now"},
	}},
	{"forget the leases of the previous master", test("TestShareMovesOnceAndInTime/cut_off_from_the_servers_and_unheard"), edits{
		{"case g == nil && m.now < m.inheritedLeaseEnd(),", "case g == nil && m.now < m.began,"},
	}},
	{"release the volume after a late takeover", test("TestLateTakeoverMakesItsGatewayTheHolder"), edits{
		{"if g.phase == Taking || !g.stopping && !g.removed && !g.replaced {", "if g.phase == Taking {"},
	}},
	{"take a share from a holder before its reports could arrive", test("TestWorkingShareStays/the_master_is_without_its_lease_for_a_while"), edits{
		{"if now-m.now > gatherTime {", "if now < m.now {"},
	}},
	{"take a share's volume from another client", test("TestNoGatewayTakesTheVolumeFromAnotherClientOrARollback"), edits{
		{"if !isGateway && m.volume.Attached {", "if isGateway && m.volume.Attached {"},
	}},
	{"move a share at the first missed probe", test("TestWorkingShareStays/the_client_reboots_again_and_again"), edits{
		{"case h.Misses >= m.witnessed+missesMin:", "case h.Misses >= m.witnessed:"},
	}},
	{"let a cordon move a share to a gateway that has just failed", test("TestCordonTriesAFailingGatewayLessAndLessOften"), edits{
		{"&& !m.isCordoned(g) && g.Failures == 0 }", "&& !m.isCordoned(g) }"},
	}},
	{"let a delayed store of a share's state undo a later one", test("TestStateOfAShareIsFenced"), edits{
		{"if was.Token == q.Token && was.Call > q.Number {", "if was.Token == q.Token && q.Number == 0 {"},
	}},
	{"load a share's state that is older than the volume's log says", test("TestShareWaitsForItsNewestState"), edits{
		{"if !seen.stored.IsLaterThan(new(versionOf(&state))) {", "if true || !seen.stored.IsLaterThan(new(versionOf(&state))) {"},
	}},
	{"claim an address that a stranger answers", test("TestNoGatewayClaimsTheAddressOfAStranger"), edits{
		{"|| now < g.watch.freeUntil", "|| now >= 0"},
	}},
	{"keep a stranger's address after a cut of the network", test("TestHolderThatWasCutOffYieldsToAStranger"), edits{
		{"|| now < w.cutOffUntil ||", "||"},
	}},
	{"answer new clients at once after a cut of the network", test("TestHolderWithClientsHoldsNewOnesBackOnlyWhileCutOff"), edits{
		{"CutOff: g.clients.isCutOff() ||", "CutOff:"},
	}},
	{"confirm the gateway of a superseded volume", test("TestShareOfASupersededVolumeIsWithdrawn"), edits{
		{"(m.move.to != nil || m.volume.Superseded)", "m.move.to != nil"},
	}},
	{"serve a waiting client after a rollback", test("TestShareWithoutConnectionsMayHaveASuspendedClient"), edits{
		{"return c.checkUnchanged(ctx)", "return nil"},
	}},
	{"reuse an earlier share's serial unasked", test("TestWaitingClientOfAShareMeetsOnlyItsOwnData"), edits{
		{`case c.q.Serial != "" || `, `case `},
	}},
	{"forget the clients of a dormant share at its removal", test("TestTargetOfADormantShareIsRefused"), edits{
		{"s.noteWithdrawn(ctx, id, dormant, q.NoMajority)", "s.noteWithdrawn(ctx, id, &client.Share{}, q.NoMajority)"},
	}},
	{"let requests pass while nfsd can end a lock holder's session", test("TestRequestsWaitBeforeNfsdCanEndALockHoldersSession"), edits{
		{"s.access.suspend(suspends)", "s.access.suspend(suspends && false)"},
	}},
	{"take the gateway's renewal for that of a dead NFS client", test("TestSilentClientIsRenewedForTheSharesLeaseAndNoLonger"), edits{
		{" && at.Sub(known.renewedAt) > time.Second {", " {"},
	}},
	{"expire an NFS client whose renewal waits for the server", test("TestClientExpiresOnlyByItsOwnSilence"), edits{
		{"return errExpiredByBacklog", "return nil"},
	}},
	{"forget the lease of a gateway when a namesake reports", test("TestNamesakeWaitsForTheAddress"), edits{
		{"m.namesakeUntil = max(m.namesakeUntil, g.answersUntil)", "m.namesakeUntil = min(m.namesakeUntil, g.answersUntil)"},
	}},
}}
