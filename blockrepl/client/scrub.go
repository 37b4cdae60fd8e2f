package client

import "time"

// ScrubStatus is the result of checking and repairing one copy of a volume.
type ScrubStatus struct {
	// Checked is when the copy's last scrub ended, or zero. DoneBytes is how far a running scrub has got.
	Checked   time.Time `json:"checked,omitzero"`
	DoneBytes int64     `json:"done_bytes,omitempty"`
	// Unchecked means that some blocks have no checksum yet. A scrub gives them one.
	Unchecked bool `json:"unchecked,omitempty"`
	// RepairedBlocks counts the damaged blocks of 4 KiB that were fetched from other copies. Repaired is the time of
	// the last repair. The count survives a restart.
	RepairedBlocks uint64    `json:"repaired_blocks"`
	Repaired       time.Time `json:"repaired,omitzero"`
	// RepairedLately is set for a day after a repair, or until a scrub finds the copy intact. Meanwhile the copy is the
	// last choice as a master.
	RepairedLately bool `json:"repaired_lately,omitempty"`
	// Rotting means that the disk keeps damaging blocks. Healing replaces such a copy.
	Rotting bool `json:"rotting,omitempty"`
	// LostBytes counts the damaged bytes that no copy in sync has, and Lost lists their first 64 extents. Reads there
	// fail until they are written again.
	LostBytes int64             `json:"lost_bytes,omitempty"`
	Lost      []DifferentExtent `json:"lost,omitempty"`
}

// ServerScrub names a server, with the result of checking and repairing its copy of a volume.
type ServerScrub struct {
	Server string `json:"server"` // the server's id
	ScrubStatus
}

// VerifiedCopy is one copy's part in a VerifyReport.
type VerifiedCopy struct {
	Server string `json:"server"` // the server's id
	// Skipped says why the copy was not checked to the end, or is "".
	Skipped string `json:"skipped,omitempty"`
	// WrongBytes counts the bytes that were damaged, unreadable or outvoted, and Wrong lists their first 64 extents.
	WrongBytes int64             `json:"wrong_bytes"`
	Wrong      []DifferentExtent `json:"wrong,omitempty"`
	// RepairedBytes is the part that was repaired, and LostBytes the part that no other copy could supply.
	RepairedBytes int64 `json:"repaired_bytes"`
	LostBytes     int64 `json:"lost_bytes,omitempty"`
}
