package wire

import "regexp"

// The range of protocol versions that this program speaks: its own, and that of the previous release. Every release
// raises both, even if no message changes, because the version also tells which servers are not upgraded yet; see
// directory.View.Behind.
const (
	Version       = 8
	OldestVersion = 7
)

// DetourVersion is the first version with PassOn, Passed, Detour, Missed and Packed.
const DetourVersion = 8

// JammedVersion is the first version with Jammed, and the first in which a busy link still carries every Beat.
const JammedVersion = 8

// PlainSnapshotsVersion is the first version that carries snapshots and their lists over a link without TLS.
const PlainSnapshotsVersion = 8

// PreviousRelease is the oldest release beside which this program runs.
const PreviousRelease = "0.6.0"

// beforePrevious matches the versions before PreviousRelease, which include its own development builds. A packager may
// have added an epoch, a "v" or a suffix.
var beforePrevious = regexp.MustCompile(`^(\d+:)?v?0\.([1-5]\.|6\.0[-~]dev)`)

// IsTooOld reports whether a program's version is older than PreviousRelease. It is false for a version that names no
// release. Release 0.5.0 speaks OldestVersion too, so only the program's version tells the two apart.
func IsTooOld(version string) bool { return beforePrevious.MatchString(version) }
