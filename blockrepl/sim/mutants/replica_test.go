package mutants

// replica are the rules of the state machine.
var replica = area{"blockrepl/core/replica", []mutation{
	// Creation.
	{"create a volume with a minority", test("TestMinorityCreatesNothing"), edits{
		{"if i < 0 || !roster.CanFound(r.cfg.Create.Members, roster.IDs(r.cfg.Absent)) {", "if i < 0 {"},
	}},
	{"create a clone from an empty image", test("TestServerWithoutItsStagingImageCreatesNoClone"), edits{
		{" || r.lacksContent(r.cfg.Create.UUID) {", " {"},
	}},
	{"follow a clone from its first record without its content", test("TestInitialMemberWithoutItsStagingImageDoesNotCatchUpFromTheFirstRecord"), edits{
		{"case r.lacksContent(j.State.UUID),", "case false,"},
	}},
	{"trust the image of a witness with its vote", test("TestWitnessWithADistrustedImageIsResyncedAsACopy"), edits{
		{"r.trustVote() //", "r.trust() //"},
	}},
	{"give an absent member a vote in any incarnation", test("TestAbsentMemberVotesOnlyInAKnownIncarnation"), edits{
		{"m.Role != roster.Async && !s.Incarnation.IsZero()", "m.Role != roster.Async"},
	}},
	{"leave it to the master to tell an absent member", test("TestMemberThatReturnsDuringTheCreationStandsInForADeadCreator"), edits{
		{"if p.session != 0 && p.statusMessage == nil && !r.blank() {", "if false {"},
	}},

	// Commands.
	{"send a command's record again", test("TestCommandIsNeverSentAgain"), edits{
		{"op.link != r.slave.link && !op.command {", "op.link != r.slave.link {"},
	}},
	{"number a command's record while writes are blocked", test("TestSuspendedMasterRefusesCommands"), edits{
		{"if r.writesWaitFor(p.id) && (!p.joined || p.state == health.Down) {", "if false {"},
	}},
	{"ignore what another command did to a snapshot", test("TestRecordIsCheckedAgainstItsPrecondition"), edits{
		{"case r.master.snapshots.Outdates(b):", "case false:"},
	}},
	{"roll back under a client that has just attached", test("TestRecordIsCheckedAgainstItsPrecondition"), edits{
		{`case b.Unused && clientMap.AttachedAfter(b.AsOf) != "":`, "case false:"},
	}},
	{"let a client attach during a rollback", test("TestNoClientAttachesDuringARollback"), edits{
		{"r.clientMaps.Numbered.Rollback != nil && !own {", "false {"},
	}},
	{"accept the writes of a former master's rollback", test("TestRollbackOfAFormerMasterWritesNothing"), edits{
		{"\t\tr.detachRollback()\n", ""},
	}},

	// Acknowledging, committing and applying.
	{"ack before sync", model(0), edits{
		{"sum, ok := r.sums.At(durable)", "durable = r.last.Seq; sum, ok := r.sums.At(durable)"},
	}},
	{"commit without one in-sync server", model(0), edits{
		{"if s.ID == r.cfg.Self {\n\t\treturn r.durable", "if s.ID == r.cfg.Self || s.ID == r.peers[len(r.peers)-1].id {\n\t\treturn r.durable"},
	}},
	{"commit before the epoch record", test("replica.TestScripts/rule06_begin"), edits{
		{"if to < r.master.start || to <= r.commit {", "if to <= r.commit {"},
	}},
	{"count acknowledgements of an old epoch", model(2463), edits{
		{"p.ackEpoch, p.durable = record.Epoch{}, 0", "p.ackEpoch, p.durable = e, max(p.durable, first.Seq)"},
	}},
	{"keep a commit number that was given up", model(88), edits{
		{"r.commit = min(r.commit, first.Seq-1)", ""},
	}},
	{"serve before the epoch record is committed", model(0), edits{
		{"r.commit >= r.master.start && r.applied >= r.master.start", "(r.commit >= r.master.start && r.applied >= r.master.start || r.stable.Following == r.epoch())"},
	}},
	{"apply before commit", model(0), edits{
		{"to := min(r.commit, r.durable)", "to := r.durable"},
	}},
	{"checkpoint what is applied", model(0), edits{
		{"ends := r.resync.ending && seq >= r.hard.Resync.Target", "seq = max(seq, r.applied)\nends := r.resync.ending && seq >= r.hard.Resync.Target"},
	}},
	{"redo past the commit number", model(0), edits{
		{"r.commit, r.applied, r.applyTo = r.hard.Checkpoint,", "r.commit, r.applied, r.applyTo = r.last.Seq,"},
	}},
	{"end the redo at any commit number", model(276), edits{
		{"if !r.slave.joined || c < r.slave.epochStart {", "if !r.slave.joined {"},
	}},
	{"skip redo", model(0), edits{
		{" && !r.redo.pending\n", "\n"},
	}},
	{"trim above the floor", model(0), edits{
		{"func (r *Replica) Floor() record.Seq {", "func (r *Replica) Floor() record.Seq {\nreturn r.applied"},
	}},
	{"number what has no space", model(0), edits{
		{"func (r *Replica) hasSpace(rec *record.Record) bool {", "func (r *Replica) hasSpace(rec *record.Record) bool {\nreturn true"},
	}},
	{"hold a write for a server that does not count as full", test("TestMajorityContinuesWhateverSpaceOneServerHasLeft"), edits{
		{"any, waiting := false, r.largestPending()", "any, waiting := false, int64(0)"},
	}},

	// Reads.
	{"read on a slave without asking", model(0), edits{
		{"func (r *Replica) advanceReads() {\n", "func (r *Replica) advanceReads() {\nif r.role() == wire.RoleSlave && r.reads.Ask(0) { r.reads.Answer(r.applied); r.readsApplied(); return }\n"},
	}},
	{"read without a lease", model(62), edits{
		{"until := r.now.Add(time.Hour)", "until := r.now.Add(time.Hour)\nreturn until"},
	}},
	{"believe that a lease lasts as long as ours", model(3299), edits{
		{"p.leaseLength = min(max(0, time.Duration(m.Lease)), r.cfg.PeerTimeout)", "p.leaseLength = r.cfg.PeerTimeout"},
	}},
	{"forget the leases of an earlier run", test("TestRestartWaitsForThePreviousRunsLeases"), edits{
		{"max(cfg.PeerTimeout, r.hard.Lease)", "cfg.PeerTimeout"},
	}},

	// Rest and silence.
	{"keep the lease through a rest", test("replica.TestScripts/rule13_rest"), edits{
		{"p.lastHeard = r.now - 1\n", "p.lastHeard = r.now - 1\nif p.joined { p.leaseUntil = r.now.Add(r.cfg.PeerTimeout) }\n"},
	}},
	{"wake without the other members", test("replica.TestScripts/rule13_rest"), edits{
		{"asleep := r.quiescence.quiescent || r.quiescence.offer != 0", "asleep := false"},
	}},
	{"fork on a short silence", test("replica.TestScripts/rule14_silence"), edits{
		{" && r.hard.State.OnDegraded == roster.Majority && r.state().OnDegraded == roster.Majority", " && roster.Majority != 0"},
	}},

	// Writes that pass through a slave, or come late.
	{"drop the generation check", model(1139), edits{
		{"if !r.clientMaps.Numbered.Live(rec.Attachment) ||", "if false ||"},
	}},
	{"forward anew before the line", model(34), edits{
		{"if r.slave.cutoffSettled || r.last.Seq < r.slave.forwardCutoff {", "if r.slave.cutoffSettled {"},
	}},
	{"shrink by a late resize", test("TestLateResizeDoesNotShrink"), edits{
		{"if rec.Length < clientMap.Size {", "if false {"},
	}},
	{"overtake what waits for space", test("TestSmallChangeDoesNotOvertakeAnOverlappingLargeOne"), edits{
		{"func (r *Replica) overtakes(rec *record.Record) bool {", "func (r *Replica) overtakes(rec *record.Record) bool {\nreturn false"},
	}},
	{"believe an old look at zeroes", model(0), edits{
		{"func (c *Recent) Spare(x record.Extent, seq record.Seq) bool {", "func (c *Recent) Spare(x record.Extent, seq record.Seq) bool {\nreturn true"},
	}},
	{"leave a change out without a lease", test("TestTrimIsNumberedUnlessProvablyANoOp"), edits{
		{"seen) && r.leased()", "seen)"},
	}},

	// Mastership.
	{"promise an older epoch", model(0), edits{
		{"r.promise(q.Epoch)", "r.hard.Promised = q.Epoch"},
		{"if p.session == session && r.hard.Promised == q.Epoch {", "if p.session == session {"},
		{"case !r.mayPromise(q.Epoch):", "case false:"},
	}},
	{"promise before it is fsynced", test("replica.TestScripts/rule02_epoch"), edits{
		{"if r.stable.Promised == q.Epoch && len(r.storing) == 0 {", "if true {"},
	}},
	{"accept records after a newer promise", test("TestOlderEpochIsRejectedAfterAPromise"), edits{
		{"r.leaveMaster()\n\t\tr.promise(q.Epoch)", "r.promise(q.Epoch)"},
		{"|| !r.acceptsEpoch(a.Epoch) ||", "||"},
	}},
	{"promote under a lease", test("replica.TestScripts/rule09_lease"), edits{
		{"if !asserted && !c.handover {", "if false {"},
	}},
	{"take over from a master that others hear", test("replica.TestScripts/majority_heard"), edits{
		{"case r.poll.masterHeard && r.takeover.exitedAt == 0:", "case false:"},
	}},
	{"never ask again who has promised", test("replica.TestScripts/rule02_epoch"), edits{
		{"(p.promise == nil || r.now.Sub(p.promisedAt) >= r.cfg.PeerTimeout)", "p.promise == nil"},
	}},
	{"promote beside a master that leads", test("replica.TestScripts/excluded"), edits{
		{"case !base.HasInSync(c.Self.ID) && leads:", "case false && leads:"},
	}},
	{"promote beside a master that another server hears", test("replica.TestScripts/split_voters"), edits{
		{"leads := h.master != nil || c.Leads", "leads := h.master != nil"},
	}},
	{"promote a server that is not in sync", model(1017), edits{
		{"case newer(st, &q.State) && !inSync(st, p.id):", "case false:"},
		{"if errors.Is(err, roster.ErrNotInSync) {", "if false {"},
		{"case !base.HasInSync(c.Self.ID):", "case false:"},
	}},
	{"promote without a majority", model(261), edits{
		{"case h.Have < h.Need:", "case false:"},
	}},
	{"restart without promises", model(68), edits{
		{"if c.why == restarting && c.vote.Newest().OnDegraded != roster.Majority {", "if false {"},
	}},
	{"hand over without the old master's promise", test("replica.TestScripts/rule04_handover"), edits{
		{"if c.handover && r.promiseOf(r.hard.State.Master()) == nil {", "if false {"},
	}},
	{"break the vow of a graceful stop", test("TestReadsContinueAfterAGracefulStop"), edits{
		{"case !c.Vow.IsZero() && c.Vow == base.Epoch:", "case false:"},
	}},
	{"begin without the longest tail", model(2938), edits{
		{"if c.ownTail {", "if true {"},
	}},
	{"miss only what is longer", test("replica.TestScripts/loss_numbers"), edits{
		{"if rep.Needs == \"\" {\n\t\tsame", "if true {\n\t\tsame"},
	}},
	{"see no split brain", model(30), edits{
		{"|| !b.State.Overruled.Less(a.State.Epoch) {", "|| true {"},
	}},
	{"count a journal against the side that it has yet to follow", test("TestCurrentRosterWithOldJournalIsNotASplitBrain"), edits{
		{"behind := b.Following.Less(a.Following)", "behind := false"},
	}},
	{"offer the size of before a resize", test("TestSizeIsFinalOnlyAfterEveryResizeIsApplied"), edits{
		{"&& r.clientMaps.Numbered.Size == r.clientMaps.Applied.Size", ""},
	}},
	{"believe a witness that has an older copy", test("replica.TestScripts/witness_restored"), edits{
		{"r.remember(p, record.Pos{Sum", "_ = (record.Pos{Sum"},
	}},
	{"tell a new life before it is durable", test("replica.TestNewIncarnationIsAnnouncedOnlyWhenDurable"), edits{
		{"r.stable.Incarnation(r.cfg.Incarnation)", "r.me().Incarnation"},
	}},
	{"believe a witness that has an older roster", test("replica.TestScripts/witness_older_roster"), edits{
		{"record.Pos{Sum: a.Number}", "record.Pos{}"},
	}},
	{"take a side of others' split brain", test("replica.TestScripts/loss_others_split"), edits{
		{"case !h.other.IsZero() &&", "case false &&"},
	}},
	{"resolve at any server", test("replica.TestScripts/split_outsider"), edits{
		{`case !inSync(st, r.cfg.Self) || r.distrustReason != "":`, "case false:"},
	}},
	{"resolve by what the others said before", test("replica.TestScripts/split"), edits{
		{"slices.Contains(silent, p.id) {", "slices.Contains(silent[len(silent):], p.id) {"},
	}},
	{"resolve behind the master's back", test("replica.TestScripts/split"), edits{
		{"return []health.Reason{health.Because(health.WhyPartOfSide, r.slave.master)}", "return nil"},
	}},

	// The in-sync set.
	{"change the set before others note it", model(5147), edits{
		{"if !r.master.inForce {\n\t\treturn\n\t}\n\tto :=", "to :="},
	}},
	{"shrink without the authority", model(0), edits{
		{"func (r *Replica) excludeIfAbsent(p *peer, silent bool) {", "func (r *Replica) excludeIfAbsent(p *peer, silent bool) {\nif silent && inSync(&r.hard.State, p.id) {\n\t\t\tp.ackEpoch, p.durable = r.epoch(), r.last.Seq\n\t\t\treturn\n\t\t}"},
	}},
	{"continue without a majority", test("replica.TestScripts/majority"), edits{
		{"switch enough := have >= need; {", "switch enough := have >= need || true; {"},
	}},
	{"take back at once who leaves again and again", model(487), edits{
		{"a.term = min(4*a.Lasts(timeout), Most*timeout)", ""},
	}},
	{"wait for who has taken nothing", model(78), edits{
		{"func (a *Account) Passed(s *Seen) bool {", "func (a *Account) Passed(s *Seen) bool {\nreturn true"},
	}},
	{"leave out who cannot be sent a damaged record", test("TestMasterYieldsWhenNoPeerCanSendItsRecord"), edits{
		{"|| r.gap() != 0 && !p.needsCopy {", "{"},
		{"at := r.gap(); at != 0 &&", "at := r.gap(); false &&"},
	}},
	{"lead alone beside the heir", test("replica.TestScripts/rule04_stop"), edits{
		{"if !r.master.handoverTarget.IsZero() {", "if false {"},
	}},
	{"lead by an epoch that was led by before", test("replica.TestScripts/loss_epoch_twice"), edits{
		{"if r.ledBefore(g) {", "if false {"},
	}},
	{"believe the roster of an old copy", test("TestOldCopyWithANewRosterIsNotASplitBrain"), edits{
		{"BeforeAll(b.Journal.Epochs, a.Following)", "BeforeAll(b.Journal.Epochs, a.State.Epoch)"},
	}},
	{"take a witness for an old copy", test("TestWitnessStaysSplitAfterEpochsArePruned"), edits{
		{"m.Role != roster.Witness && BeforeAll(", "(m.Role != roster.Witness || true) && BeforeAll("},
	}},
	{"stop without leaving the set", model(0), edits{
		{"func (r *Replica) depart(command uint64) {", "func (r *Replica) depart(command uint64) {\nr.result(Result{ID: command})\nreturn"},
	}},

	// Servers whose past is lost, or another one.
	{"believe another incarnation", model(11604), edits{
		{"func (r *Replica) amnesia(p *peer, g *wire.StatusMessage) health.Reason {", "func (r *Replica) amnesia(p *peer, g *wire.StatusMessage) health.Reason {\nreturn health.Reason{}"},
		{"m.Incarnation == g.Incarnation &&", "(m.Incarnation == g.Incarnation || true) &&"},
		{"ok && m.Incarnation != g.Incarnation {", "ok && m.Incarnation != g.Incarnation && false {"},
	}},
	{"believe a server that forgot", model(583), edits{
		{"func (r *Replica) amnesia(p *peer, g *wire.StatusMessage) health.Reason {", "func (r *Replica) amnesia(p *peer, g *wire.StatusMessage) health.Reason {\nreturn health.Reason{}"},
		{`if r.distrustReason != "" && !r.imageMismatch {`, "if true {"},
		{"if r.distrustReason == \"\" {\n\t\tr.distrustReason = cfg.Say(r.hard.Lost(", "r.distrustReason = \"\"\nif r.distrustReason == \"\" {\n\t\tr.distrustReason = cfg.Say(r.hard.Lost("},
	}},
	{"believe another image", model(0), edits{
		{`r.distrustReason, r.imageMismatch = was.ImageMismatch, was.ImageMismatch != ""`, ""},
	}},

	// Resyncs.
	{"resync beyond the journal's end", model(9), edits{
		{"begin := r.applied", "begin := r.last.Seq"},
		{"if !ok || base.Seq != r.clientMaps.Applied.AsOf {", "if !ok {"},
	}},
	{"end a resync at its beginning", model(0), edits{
		{"m.Target = max(m.High, m.Base)", "m.Target = m.Base"},
	}},
	{"end a resync before that is durable", test("TestEndOfAResyncIsAnnouncedOnlyWhenDurable"), edits{
		{"return r.hard.Resync != nil || r.resync.saving", "return r.hard.Resync != nil"},
	}},
	{"copy on after a restart", model(1134), edits{
		{"m != nil && m.Target == 0 {\n\t\tagain", "false {\n\t\tagain"},
	}},
	{"drop a tail at a resync", model(30), edits{
		{"r.hard.Resync != nil || at >= r.last.Seq {", "true {"},
	}},
	{"abandon a server that the clients outrun", test("TestSlowServerCatchesUpUnderThrottling"), edits{
		{"case took == 0:", "case true:"},
	}},

	// The first epoch.
	{"create without all members", model(28), edits{
		{"if g := p.statusMessage; g == nil || !g.UUID.IsZero() ||", "if p.statusMessage == nil { continue }\nif g := p.statusMessage; g == nil || !g.UUID.IsZero() ||"},
		{"if r.candidate.alone {\n\t\t\tcontinue", "if r.candidate.alone || g == nil {\n\t\t\tcontinue"},
	}},
	{"create while an init fills an image", model(806), edits{
		{`r.distrustReason, r.imageMismatch = r.cfg.Say(health.Fact(health.WhyInitWrites)), false`, ""},
	}},
	{"join while an init fills an image", model(120), edits{
		{"r.initializing = true", "r.initializing = false"},
	}},

	// Snapshots of several volumes.
	{"number changes during a freeze", test("replica.TestScripts/freeze"), edits{
		{"r.inService() && !r.frozen() &&", "r.inService() &&"},
	}},

	// Advice.
	{"advise a flag", model(62), edits{
		{"switch {\n\tcase !p.Forced && p.NeedsCopy:", "if p.Forced { forget.Flags = []string{\"--no-majority\"}; return []Advice{help, forget} }\nswitch {\n\tcase !p.Forced && p.NeedsCopy:"},
		{"Off: c.Away[:1]}", "Off: c.Away[:1], Flags: []string{\"--no-majority\"}}"},
	}},
}}
