package client

import "context"

// Restored is the answer to GET /v1/volumes/{name}/restored. It tells a restore what it would overwrite.
type Restored struct {
	// Unused is set if nothing was ever written to the volume. Pinned is set if the operator has named its image,
	// which is then not examined.
	Unused bool `json:"unused,omitempty"`
	Pinned bool `json:"pinned,omitempty"`
	// Client is a client that has written to the volume, or "".
	Client string `json:"client,omitempty"`
	// The remaining fields describe the last restore into the volume. SourceUUID is "" if there was none.
	SourceUUID string `json:"source_uuid,omitempty"`
	To         string `json:"to,omitempty"` // as in FromArchiveRequest
	Number     uint64 `json:"number,omitempty"`
	Done       bool   `json:"done,omitempty"`
}

// Blank reports whether nothing would be lost with the volume.
func (r *Restored) Blank() bool { return r.Unused && !r.Pinned }

// Restored asks a server with a copy of the volume. Servers of 0.3.0 lack the route.
func (c *Client) Restored(ctx context.Context, volume string) (Restored, error) {
	return get[Restored](ctx, c, volumePath(volume, "restored"))
}
