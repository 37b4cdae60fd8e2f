package mutants

// layering holds the rules by which a base that stores only the changed blocks omits none.
var layering = area{"blockrepl/backup/archive", []mutation{
	{"inherit from a base that the volume has abandoned", test("TestAbandonedBaseIsNoParent"), edits{
		{"return !epoch.IsZero() && h.epochAt(seq) == epoch", "return true"},
		{"b.position().In(epochStarts(h.epochs), 0)", "true"},
		{"ok, err := c.History.hasRecord(ctx, a, b.At); !ok || err != nil", "false"},
	}},
	{"inherit across an accepted loss", test("TestBaseBeforeAnAcceptedLossIsNoParent"), edits{
		{" && b.From.Seq >= h.lastBreak", ""},
	}},
	{"forget the blocks of a merged layer", test("TestLongChainsOfBasesMatchTheVolume"), edits{
		{"p.changed.Add(x.Extent)", "_ = x"},
	}},
	{"inherit a layer that has lost an object", test("TestDamageInTheMiddleOfTheLayersIsFoundAndHealed"), edits{
		{"for i, l := range layers[:keep] {", "for i, l := range layers[:0] {"},
	}},
}}
