package client

import (
	"context"
	"net/url"
)

// GroupMax is the largest number of volumes in a GroupSnapshotRequest.
const GroupMax = 64

// GroupSnapshotRequest is the body of POST /v1/bookmarks.
type GroupSnapshotRequest struct {
	Volumes []string `json:"volumes"` // required: 1 to GroupMax, each once
	Name    string   `json:"name"`    // required: the snapshot's name in every volume
	// KeepSeconds is how long the snapshots are kept; 0 means until they are removed.
	KeepSeconds int64 `json:"keep_seconds,omitempty"`
	// Hold protects the new snapshots from expiring and from being removed; see Snapshot.Held.
	Hold bool `json:"hold,omitempty"`
	// Remove removes the snapshot from the volumes that have it, instead of taking it. The error has CodeNotFound if no
	// volume has it.
	Remove bool `json:"remove,omitempty"`
	// AsPlatform lets Remove delete snapshots of Kubernetes or Proxmox. Otherwise Remove refuses if any snapshot is held.
	AsPlatform bool `json:"as_platform,omitempty"`
	DryRun     bool `json:"dry_run,omitempty"` // run the checks and change nothing
}

// GroupSnapshotReport is the response to a GroupSnapshotRequest.
type GroupSnapshotReport struct {
	Name      string           `json:"name"`      // the snapshot's name in every volume
	Snapshots []SnapshotReport `json:"bookmarks"` // in the order of the request
	// HeldSeconds is the longest time for which the writes to any of the volumes were blocked while the snapshots were
	// taken.
	HeldSeconds float64 `json:"held_seconds"`
}

// GroupSnapshot takes a snapshot of several volumes at one instant, on all of them or on none. The snapshots are
// consistent with each other: if one contains a write, the others contain every write that completed before that write
// began. Afterwards each is an ordinary snapshot.
//
// The snapshots of a group have exactly the same Time. After an unknown outcome, the group is complete if every volume
// has the snapshot with that Time. The servers remove an incomplete group by themselves.
func (c *Client) GroupSnapshot(ctx context.Context, q GroupSnapshotRequest) (GroupSnapshotReport, error) {
	return post[GroupSnapshotReport](ctx, c, "/v1/bookmarks", q)
}

// Group lists the volumes whose option "group" has that value, sorted by name. It fails unless a majority of the servers
// answers, because the list could lack a volume otherwise.
func (c *Client) Group(ctx context.Context, name string) ([]VolumeLine, error) {
	list, err := get[VolumeList](ctx, c, "/v1/volumes?"+url.Values{GroupParameter: {name}}.Encode())
	for _, v := range list.Volumes {
		if v.Group != name { // the server has ignored the parameter, and has listed every volume
			return nil, &CommandError{Text: "the server is too old to know groups of volumes", Code: CodeRefused, Next: "upgrade all servers"}
		}
	}
	return list.Volumes, err
}
