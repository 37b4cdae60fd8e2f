package mutants

// area is a directory of the product, or a file, and the rules that the code in it and
// below it keeps.
type area struct {
	path  string
	rules []mutation
}

// areas are all rules that are broken.
var areas = []area{outcomes, buckets, proving, promising, throttling, detours, jams, pacing, names, quotas, walls, certificates, localUsers, limitedDoors, shell, door, fixedNames, moments, openMoments, replica, roster, rosterUse, image, summing, sumsFiles, sumsUse, freeing, holds, keepingHeld, clusterTime, timeOrder, scheduling, disks, wire, journal, snapshotTransfer, healing, relocating, lastBytes, foundImages, diskStores, following, absences, standby, expiry, archiveLocks, verifyingBackups, layering, storing, objectStores, retaining, breaks, repairs, copying, changedBlocks, sharing}

// mutation breaks one rule.
type mutation struct {
	rule  string // a short, unique description of the bug
	found finder
	edits edits
}

// edits pairs source text, which must occur exactly once in the area, with its broken replacement.
type edits []struct{ code, broken string }

// finder names the test, subtest or random schedules that must fail when the rule is broken.
type finder struct {
	test      string
	in        string // package of the schedules
	seed      uint64 // of the schedule that is tried first; 0: none is known
	schedules int    // how many a broken rule may survive
}

// test is the finder of a rule that one test proves.
func test(name string) finder { return finder{test: name} }

// model is the finder of a rule that schedules of the state machines prove.
func model(seed uint64) finder { return finder{in: "blockrepl/sim", seed: seed, schedules: 20000} }

// bubble is the finder of a rule that schedules of whole servers prove.
func bubble(seed uint64) finder { return finder{in: "blockrepl/sim/bubble", seed: seed, schedules: 60} }
