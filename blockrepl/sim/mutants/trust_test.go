package mutants

const (
	revocationTable = "TestRevocationCoversOnlyWhatItsHolderHad"
	replacements    = "TestOnlyAnotherMachineVoidsAServersCertificate"
	openConnections = "TestRevocationClosesOnlyItsHoldersConnections"
	revokedPeer     = "TestRevokedPeerLosesItsLinkAndTunnels"
)

// certificates holds rule N7.
var certificates = area{"blockrepl", []mutation{
	{"N7: let an earlier revocation undo a later one", test(revocationTable), edits{
		{"Later(a.Until.Compare(b.Until),", "Later(b.Until.Compare(a.Until),"},
	}},
	{"N7: revoke a holder's later certificates too", test(revocationTable), edits{
		{`(r.Serial != "" || !c.Issued.After(r.Until))`, "true"},
	}},
	{"N7: accept a retired server", test(revocationTable), edits{
		{"err == nil && s.State == Retired", "err == nil && s.State == Retired && false"},
	}},
	{"N7: accept a server that was replaced by hand", test(replacements), edits{
		{"if known && !renewed && was", "if false && !renewed && was"},
	}},
	{"N7: take a renewal for a new machine", test(replacements), edits{
		{"was.Incarnation != c.Incarnation && c.Issued.After(was.Issued)", "c.Issued.After(was.Issued)"},
	}},
	{"N7: accept a retired server once its id is used again", test("TestRetiredServerStaysOutWhenItsIDIsUsedAgain"), edits{
		{"return g.Replace(ctx, c)", "return nil"},
	}},
	{"N7: accept a replaced server that was renewed after the invitation", test("TestMachineThatWasRenewedAfterTheInvitationIsReplacedToo"), edits{
		{"ok && was.Serial != next.Serial &&", "ok && false &&"},
	}},
	{"N7: date a revocation by one clock", test("TestOneWrongClockNeitherLocksANameOutNorMissesIt"), edits{
		{"agreedTime(r.own, slices.Collect(maps.Values(r.others)), skewMax)", "agreedTime(r.own, slices.Collect(maps.Values(r.others))[:0], skewMax)"},
	}},
	{"N7: leave open what a revoked certificate has opened", test(openConnections), edits{
		{"TrustChanges(); n != g.swept {", "TrustChanges(); n != g.swept && false {"},
	}},
	{"N7: miss a listed certificate from a clock that is ahead", test("TestRevocationSaysWhatItEndsAndWhatRemains"), edits{
		{"add(i.Certificate())", "_ = i"},
	}},
	{"N7: confirm an inviter without a majority", test("TestConfirmFindsARevocationThatThisServerMissed"), edits{
		{"if err := g.Check(c); err != nil || force {", "if err := g.Check(c); true {"},
	}},
	{"N7: admit at a start without asking", test("TestStartedServerAsksBeforeItAdmits"), edits{
		{"if c == nil || g.opt.Directory.Informed() {", "if true {"},
	}},
	{"N7: open a link with a revoked certificate", test(revokedPeer), edits{
		{"trust.Check(s.PeerCertificates[0]); err != nil {\n\t\t\treturn distrusted{err}", "trust.Check(s.PeerCertificates[0]); err != nil {\n\t\t\treturn nil"},
	}},
	{"N7: keep the link of a revoked server", test(revokedPeer), edits{
		{"func(err error) { l.Close(err.Error()) })()", "func(error) {})()"},
	}},
	{"N7: keep the tunnels of a revoked server", test(revokedPeer), edits{
		{"ls.track(conn, func(error) { raw.Close() })", "func() {}"},
	}},
}}
