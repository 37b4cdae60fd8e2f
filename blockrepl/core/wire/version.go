package wire

import "regexp"

// The range of protocol versions that this program speaks: its own, and that of the previous release. Every release
// raises both, even if no message changes, because the version also tells which servers are not upgraded yet; see
// directory.View.Behind.
const (
	Version       = 9
	OldestVersion = 8
)

// PiecesVersion is the first version with frames in pieces, and with Queued and Waiting.
const PiecesVersion = 9

// PreviousRelease is the oldest release beside which this program runs.
const PreviousRelease = "0.7.0"

// beforePrevious matches the versions before PreviousRelease, which include its own development builds. A packager may
// have added an epoch, a "v" or a suffix.
var beforePrevious = regexp.MustCompile(`^(\d+:)?v?0\.([1-6]\.|7\.0[-~]dev)`)

// IsTooOld reports whether a program's version is older than PreviousRelease. It is false for a version that names no
// release. It is for limited doors, which have no link, and so no protocol version.
func IsTooOld(version string) bool { return beforePrevious.MatchString(version) }
