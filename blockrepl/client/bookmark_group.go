package client

import "context"

// GroupMax is the largest number of volumes in a GroupBookmarkRequest.
const GroupMax = 64

// GroupBookmarkRequest is the body of POST /v1/bookmarks.
type GroupBookmarkRequest struct {
	Volumes []string `json:"volumes"` // required: 1 to GroupMax, each once
	Name    string   `json:"name"`    // required: the snapshot's name in every volume
	// KeepSeconds is how long the snapshots are kept; 0 means until they are removed.
	KeepSeconds int64 `json:"keep_seconds,omitempty"`
	// Hold protects the new snapshots from expiring and from being dropped for space; see Bookmark.Held.
	Hold bool `json:"hold,omitempty"`
	// Remove removes the snapshot from the volumes that have it, instead of taking it. The error has CodeNotFound if no
	// volume has it.
	Remove bool `json:"remove,omitempty"`
	// UnlessHeld makes Remove refuse if the snapshot of any volume is held. Servers before release 0.6.0 reject this field.
	UnlessHeld bool `json:"unless_held,omitempty"`
	DryRun     bool `json:"dry_run,omitempty"` // run the checks and change nothing
}

// GroupBookmarkReport is the response to a GroupBookmarkRequest.
type GroupBookmarkReport struct {
	Name      string           `json:"name"`      // the snapshot's name in every volume
	Bookmarks []BookmarkReport `json:"bookmarks"` // in the order of the request
	// HeldSeconds is the longest time for which the writes to any of the volumes were blocked while the snapshots were
	// taken.
	HeldSeconds float64 `json:"held_seconds"`
}

// GroupBookmark takes a snapshot of several volumes at one instant, on all of them or on none. The snapshots are
// consistent with each other: if one contains a write, the others contain every write that completed before that write
// began. Afterwards each is an ordinary snapshot.
//
// The snapshots of a group have exactly the same Time. After an unknown outcome, the group is complete if every volume
// has the snapshot with that Time. The servers remove an incomplete group by themselves.
func (c *Client) GroupBookmark(ctx context.Context, q GroupBookmarkRequest) (GroupBookmarkReport, error) {
	return post[GroupBookmarkReport](ctx, c, "/v1/bookmarks", q)
}
