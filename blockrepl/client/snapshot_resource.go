package client

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// SnapshotResource is a snapshot at /v1/volumes/{name}/snapshots/{snapshot}, as it is written and read.
type SnapshotResource struct {
	Name string `json:"name,omitempty"` // the name in the path; it cannot change
	// Held protects the snapshot from expiry and removal. If it is absent, a PATCH leaves it unchanged.
	Held *bool `json:"held,omitempty"`
	// KeepSeconds makes the snapshot expire after that time. It is only for a PUT; answers have LeftSeconds.
	KeepSeconds int64 `json:"keep_seconds,omitempty"`

	Volume      string    `json:"volume,omitempty"`       // the volume's name; read-only
	VolumeUUID  string    `json:"volume_uuid,omitempty"`  // the volume's uuid; read-only
	Seq         uint64    `json:"seq,omitempty"`          // the last record that the snapshot includes; read-only
	Time        time.Time `json:"time,omitzero"`          // when the snapshot was taken; read-only
	SizeBytes   int64     `json:"size_bytes,omitempty"`   // the volume's size at that time; read-only
	LeftSeconds int64     `json:"left_seconds,omitempty"` // the time until the snapshot expires, or 0 for never; read-only
	Lost        bool      `json:"lost,omitempty"`         // no server has the snapshot's content; read-only

	Servers   *[]string `json:"servers,omitempty"`    // the servers that answered and have the content; read-only
	Schedule  string    `json:"schedule,omitempty"`   // the rule of the schedule that will remove the snapshot; read-only
	Automatic bool      `json:"automatic,omitempty"`  // the snapshot was taken for the volume's history; read-only
	AdminHeld bool      `json:"admin_held,omitempty"` // an admin has set the hold, so no operator can end it; read-only
	Followed  bool      `json:"followed,omitempty"`   // the snapshot mirrors one of a standby's source; read-only
	UsedBytes int64     `json:"used_bytes,omitempty"` // the old contents that were saved until the next snapshot; read-only
}

// SnapshotList is the answer to GET /v1/volumes/{name}/snapshots.
type SnapshotList struct {
	Snapshots []SnapshotResource `json:"snapshots"` // the oldest first, without the automatic snapshots of a history
}

// ListSnapshots lists a volume's snapshots. Unlike Snapshots, it fails if the list may be outdated.
func (c *Client) ListSnapshots(ctx context.Context, volume string) (SnapshotList, error) {
	return get[SnapshotList](ctx, c, volumePath(volume, "snapshots"))
}

// GetSnapshot reads a snapshot. The error has CauseNotFound only if the snapshot or its volume certainly does not exist.
func (c *Client) GetSnapshot(ctx context.Context, volume, name string) (SnapshotResource, error) {
	return get[SnapshotResource](ctx, c, snapshotPath(volume, name))
}

// PutSnapshot takes a snapshot. The error has CauseExists if the name is taken.
func (c *Client) PutSnapshot(ctx context.Context, volume, name string, s SnapshotResource, f ChangeFlags) (SnapshotResource, error) {
	return send[SnapshotResource](ctx, c, http.MethodPut, snapshotPath(volume, name)+f.query(), s)
}

// PatchSnapshot holds or releases a snapshot.
func (c *Client) PatchSnapshot(ctx context.Context, volume, name string, s SnapshotResource, f ChangeFlags) (SnapshotResource, error) {
	return send[SnapshotResource](ctx, c, http.MethodPatch, snapshotPath(volume, name)+f.query(), s)
}

// DeleteSnapshot removes a snapshot, and returns it as it was. The error has CauseHeld if the snapshot is held.
func (c *Client) DeleteSnapshot(ctx context.Context, volume, name string, f ChangeFlags) (SnapshotResource, error) {
	return send[SnapshotResource](ctx, c, http.MethodDelete, snapshotPath(volume, name)+f.query(), nil)
}

func snapshotPath(volume, name string) string {
	return volumePath(volume, "snapshots/"+url.PathEscape(name))
}
