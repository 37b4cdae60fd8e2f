package mutants

// journal are the rules of the journal and of its records.
var journal = area{"journal", []mutation{
	// Durability.
	{"hand a batch to pebble without a sync", bubble(0), edits{
		{"err := b.SyncWait()", "var err error"},
		{"if sync {\n\t\terr = dbOf(j).ApplyNoSyncWait", "if false {\n\t\terr = dbOf(j).ApplyNoSyncWait"},
	}},
	{"call a failed sync of the journal done", test("TestFailedSyncFailsAllLaterWrites"), edits{
		{"p.err = p.j.Err()\n\treturn", "return"},
	}},
	{"cut the journal in memory only", test("TestCutTailIsQuarantinedAndTheLogContinues"), edits{
		{"if !s.dirty && s.l.exists {", "if s.l.exists {"},
	}},
	{"forget the directory of a new journal", test("TestNewJournalOutlivesAPowerCut"), edits{
		{"if err := syncDir(f, p); err != nil {", "_ = p; if err := error(nil); err != nil {"},
	}},
	{"forget the end of a journal's creation", test("TestNewJournalOutlivesAPowerCut"), edits{
		{"j.creating = false\n\treturn syncDir(j.fs, j.o.Dir)", "j.creating = false\n\treturn nil"},
	}},
	{"sync no payload file", test("TestLargeRecordOutlivesAPowerCutOnceItIsDurable"), edits{
		{"s.file.sync(s.upto)", "_ = s"},
	}},
	{"hand over what cannot be undone before its payloads are synced", test("TestNothingAcknowledgedIsLostAtACrash"), edits{
		{"if !recordsOnly(b) {\n\t\tl.large", "if false {\n\t\tl.large"},
	}},
	{"write a payload file again before its records are gone for good", test("TestPayloadsOutliveACrashThatUndoesTheirTrim"), edits{
		{"range idle {\n\t\tif err := b.Delete(fileKey(f.number), nil); err != nil {", "range idle {\n\t\t_ = f; if err := error(nil); err != nil {"},
	}},
	{"take what a killed process wrote for durable", test("TestPayloadOfAKilledProcessIsSyncedBeforeOthersFollow"), edits{
		{"func (f *payloadFile) syncFound() error {", "func (f *payloadFile) syncFound() error {\nreturn nil"},
	}},
	{"write a payload file again that has lent a payload", test("TestLentPayloadIsNeverOverwritten"), edits{
		{"err == nil && !f.shared &&", "err == nil &&"},
	}},
	{"lend a payload before it is synced", test("TestOnlyTheSameDurableRecordIsLent"), edits{
		{" || f.synced.Load() < uint64(seq) {", " {"},
	}},
	{"lend what an earlier process wrote", test("TestOnlyTheSameDurableRecordIsLent"), edits{
		{"f == nil || !f.own ||", "f == nil ||"},
	}},
	{"lend the payload of another record with that number", test("TestOnlyTheSameDurableRecordIsLent"), edits{
		{"large && h.Pos() == pos {", "large && h.Seq == pos.Seq {"},
	}},
	{"sync no packed file", test("TestStartAfterAPowerCutReadsNoPackedFile"), edits{
		{"err = errors.Join(file.SyncData(), file.Close())\n\tif err == nil && off == 0 {", "err = file.Close()\n\tif err == nil && off == 0 {"},
	}},
	{"sync no packed file that has reflinks", test("TestReflinkedOldContentsOutliveAPowerCutAtAnyCall"), edits{
		{"w.fillGaps()", "w.fillGaps()\nif len(w.gaps) > 0 { return n, errors.Join(w.err, file.Close(), syncDir(p.fs, p.dir)) }"},
	}},
	{"take a refused reflink of old contents for done", bubble(0), edits{
		{"return from.ReflinkTo(w.file, at, x) == nil", "_ = from.ReflinkTo(w.file, at, x)\nreturn true"},
	}},
	{"free packed records before their trim is durable", test("TestPackedRecordsOutliveACrashThatUndoesTheirTrim"), edits{
		{"len(pending) == 0 || j.syncAll() != nil {", "len(pending) == 0 {"},
	}},

	// Bad records are refused.
	{"ignore the sum of a record's header", test("TestEveryFlippedBitIsFound"), edits{
		{"got != h.Sum {", "false {"},
	}},
	{"ignore the sum of a payload", test("TestEveryFlippedBitIsFound"), edits{
		{"got != r.PayloadSum {", "false {"},
	}},
	{"append a record of another past", test("TestOutOfSequenceInputIsRefusedWithoutATrace"), edits{
		{"|| r.Prev != last.Sum {", "{"},
	}},
	{"read records that do not follow each other", test("TestRecordFromAnotherChainIsRefused"), edits{
		{"if c.prev != nil && rec.Prev != c.prev.Sum {", "if false {"},
	}},
	{"replace a record by any other", test("TestDamagedRecordIsRefusedAndReplaced"), edits{
		{"if whole.Volume != l.v || whole.Sum != want {", "if false {"},
	}},
}}
