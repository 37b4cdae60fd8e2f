package client

import "context"

// GroupMax is the largest number of volumes in a GroupBookmarkRequest.
const GroupMax = 64

// GroupBookmarkRequest is the body of POST /v1/bookmarks.
type GroupBookmarkRequest struct {
	Volumes []string `json:"volumes"` // 1 to GroupMax, each once
	Name    string   `json:"name"`
	// KeepSeconds is the retention; 0 means until removed.
	KeepSeconds int64 `json:"keep_seconds,omitempty"`
	// Hold makes the snapshots Held.
	Hold bool `json:"hold,omitempty"`
	// Remove removes the snapshot from the volumes that have it. The code is CodeNotFound if none has.
	Remove bool `json:"remove,omitempty"`
	DryRun bool `json:"dry_run,omitempty"` // run the checks and change nothing
}

// GroupBookmarkReport is the response to a GroupBookmarkRequest.
type GroupBookmarkReport struct {
	Name      string           `json:"name"`
	Bookmarks []BookmarkReport `json:"bookmarks"` // in the order of the request
	// HeldSeconds is the longest time for which the writes to a volume were held.
	HeldSeconds float64 `json:"held_seconds"`
}

// GroupBookmark takes a snapshot of several volumes at one instant, or of none: no snapshot contains a write
// that began after the completion of a write that another one lacks. Each is then an ordinary snapshot.
//
// The snapshots of a group have exactly the same Time. After an unknown outcome, the group is complete if every
// volume has the snapshot with that Time. The servers remove an incomplete group by themselves.
func (c *Client) GroupBookmark(ctx context.Context, q GroupBookmarkRequest) (GroupBookmarkReport, error) {
	return post[GroupBookmarkReport](ctx, c, "/v1/bookmarks", q)
}
