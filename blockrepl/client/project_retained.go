package client

// DefaultRetained is the value of ProjectRequest.RetainedBytes for the default bound: twice the quota for sizes.
const DefaultRetained = -1

// ProjectRetained is the disk space that a project's snapshots, history and removed volumes take on one server, beside
// their bound. The bound holds on each server, so the figures are those of the server where they are largest.
type ProjectRetained struct {
	BoundBytes int64 `json:"bound_bytes,omitempty"` // 0 means no bound
	Default    bool  `json:"default,omitempty"`     // the bound follows the quota for sizes

	Server        string `json:"server,omitempty"`         // the server that has measured these figures
	SnapshotBytes int64  `json:"snapshot_bytes,omitempty"` // the old contents that named snapshots keep
	HistoryBytes  int64  `json:"history_bytes,omitempty"`  // the records and automatic snapshots of histories
	RemovedBytes  int64  `json:"removed_bytes,omitempty"`  // removed volumes, with their snapshots
	// Stopped names the volumes whose writes wait, because named snapshots exceed the bound on a disk that is getting short.
	Stopped []string `json:"stopped,omitempty"`
}

// Bytes returns all that counts against the bound.
func (r ProjectRetained) Bytes() int64 { return r.SnapshotBytes + r.HistoryBytes + r.RemovedBytes }

// IsExceeded reports whether the snapshots alone exceed the bound. The server then refuses the project further
// snapshots and volumes.
func (r ProjectRetained) IsExceeded() bool {
	return r.BoundBytes > 0 && r.SnapshotBytes > r.BoundBytes
}
