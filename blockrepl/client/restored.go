package client

import (
	"context"
)

// Restored is the answer to GET /v1/volumes/{name}/restored. It tells a restore what it would overwrite.
type Restored struct {
	// Unused is set if nothing was ever written to the volume. Pinned is set if the operator chose the path of the
	// volume's image; the image's content is then not examined.
	Unused bool `json:"unused,omitempty"`
	Pinned bool `json:"pinned,omitempty"`
	// Client is a client that has written to the volume, or "".
	Client string `json:"client,omitempty"`
	// The remaining fields describe the last restore into the volume. SourceUUID is "" if there was none.
	SourceUUID string `json:"source_uuid,omitempty"`
	To         string `json:"to,omitempty"`     // the state that the restore requested: a snapshot, a number, a time or an age
	Number     uint64 `json:"number,omitempty"` // the sequence number of the state that the last restore chose
	Done       bool   `json:"done,omitempty"`   // the last restore is complete
	// WithSnapshots is set if that restore is done, and had FromArchiveRequest.WithSnapshots.
	WithSnapshots bool `json:"with_snapshots,omitempty"`
}

// Blank reports whether the volume is certain to hold no data, so that overwriting it loses nothing.
func (r *Restored) Blank() bool { return r.Unused && !r.Pinned }

// Restored returns whether a volume holds data, and what was last restored into it. The server must have a copy of the
// volume.
func (c *Client) Restored(ctx context.Context, volume string) (Restored, error) {
	return get[Restored](ctx, c, volumePath(volume, "restored"))
}

// RestoredSnapshots describes the snapshots that a restore brings back.
type RestoredSnapshots struct {
	Names []string `json:"names"` // oldest first
	// Bytes estimates the space that the snapshots take on the journal's disk of each copy.
	Bytes int64 `json:"bytes,omitempty"`
	// FirstSizeBytes is the size with which to create the target, so that each snapshot gets its original size.
	FirstSizeBytes int64    `json:"first_size_bytes"`
	Notes          []string `json:"notes,omitempty"` // which snapshots are left out or doubtful, and why
}
