package client

import "time"

// ArchiveHold is one reason why backups stay in the archive although they have expired.
type ArchiveHold struct {
	Reason string `json:"reason"` // what keeps the backups, for people
	Next   string `json:"next"`   // what the operator can do about it
}

// HeldBackups says why expired backups of one volume stay in the archive.
type HeldBackups struct {
	Volume  string        `json:"volume"`  // the volume's name
	UUID    string        `json:"uuid"`    // the volume's uuid, which a rename does not change
	Checked time.Time     `json:"checked"` // when the server last looked
	Holds   []ArchiveHold `json:"holds"`   // at most ten
}
