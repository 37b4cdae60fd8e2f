package mutants

// foundImages holds the rules for the images that outlive their data directory.
var foundImages = area{"blockrepl", []mutation{
	{"believe a found image unchecked", test("TestReinstalledServerFetchesOnlyTheDifferencesAndTrustsNothing"), edits{
		{"for w := range c.portions(p) {", "for w := range c.portions(map[bool]plan{true: p}[c.img.Blank()]) {"},
	}},
	{"believe an image that another server has changed", test("TestAnotherServerBeginsWithTheDiskAndTheFirstDistrustsItThen"), edits{
		{"case !foreign || id.IsZero() || d.RecoveredAs == id:", "case !foreign || id.IsZero() || d.RecoveredAs == id || d.Volume == id:"},
	}},
	{"delete the last image of an unreachable volume", test("TestOnlyImageStaysUntilItIsRecovered"), edits{
		{"case l.objection == nil && (l.Kind == OldImage || l.Kind == FoundImage && !l.Open && !l.OperatorOnly && !c.Unconfirmed", "case (l.objection == nil || l.Kind == FoundImage) && (l.Kind == OldImage || l.Kind == FoundImage && !l.Open"},
	}},
	{"delete the last image of a volume that was given up", test("TestImageOfARemovedVolumeGoesWithItUnlessThatWasGivenUp"), edits{
		{"return client.FateGivenUp", "return client.FateRemoved"},
	}},
	{"delete a found image with the copy that has adopted it", test("TestFoundImageOutlastsACopyThatIsUndone"), edits{
		{"isHandle(path) || isFound(path)", "isHandle(path)"},
		{"if spared, err := s.keepIfForeign(note); spared || err != nil {", "if _, err := s.o.Host.Readlink(note); err != nil {"},
	}},
	{"delete an image that another data directory has used", test("TestOnlyImageStaysUntilItIsRecovered"), edits{
		{"if spared, err := s.keepIfForeign(note); spared || err != nil {", "if _, err := s.o.Host.Readlink(note); err != nil {"},
	}},
	{"overwrite a found image that is newer than its volume", test("TestImageThatIsNewerThanAPromotedCopyIsKeptAndNamed"), edits{
		{"if ahead && c.Master() == nil {", "if ahead && c.Master() == nil && false {"},
	}},
	{"overwrite a found image although blocks are lost", test("TestImageIsNotOverwrittenWhileItMayHaveALostBlock"), edits{
		{"return len(damaged) == 0", "return true"},
	}},
}}
