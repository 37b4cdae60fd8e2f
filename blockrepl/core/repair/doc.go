// Package repair holds the decisions of self-repair and scrubbing. It is pure; package scrub does the I/O.
//
//	choose.go  which bytes may replace a damaged block, and how a peer's bytes are brought up to our last applied record
//	vote.go    which content is right where the copies differ, or have no sums (checksums)
//	wear.go    when a disk counts as rotting
//	due.go     when a scrub begins
//	set.go     a bounded set of extents
package repair

// Block is the unit of checks, votes and repairs, in bytes. A volume's last block may be shorter.
const Block = 4096

// Condition says whether a block of one copy is intact, as far as that copy knows. Servers exchange the values.
type Condition uint8

// The conditions. Zero is invalid.
const (
	Good      Condition = 1 // the bytes match their checksum
	Unchecked Condition = 2 // the block has no checksum
	Wrong     Condition = 3 // the bytes do not match their checksum
	Missing   Condition = 4 // the block cannot be read, or is known to be bad
)

// Damaged reports whether the block needs a repair.
func (c Condition) Damaged() bool { return c != Good && c != Unchecked }
