package client

import "time"

// ArchiveHold is one reason why backups stay in the archive although they have expired.
type ArchiveHold struct {
	Reason string `json:"reason"`
	Next   string `json:"next"` // what the operator can do about it
}

// HeldBackups says why expired backups of one volume stay in the archive.
type HeldBackups struct {
	Volume  string        `json:"volume"`
	UUID    string        `json:"uuid"`
	Checked time.Time     `json:"checked"` // when the server last looked
	Holds   []ArchiveHold `json:"holds"`   // at most ten
}
