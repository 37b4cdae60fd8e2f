package client

import (
	"context"
	"time"
)

// Standing says how up to date a found image was when its former server last described it on the disk.
type Standing string

// The standings.
const (
	StandingInSync  Standing = "in-sync"
	StandingBehind  Standing = "behind"  // the volume continued without this copy, or did not wait for it
	StandingPartial Standing = "partial" // the copy was still being written, and mixes several points in time
)

// FoundImage is a volume image on a server's disk that belongs to another data directory. That happens if the server
// was reinstalled, or the disk comes from another server.
type FoundImage struct {
	Server    string `json:"server"`     // the server's id
	Disk      string `json:"disk"`       // the disk's name on its server
	Path      string `json:"path"`       // where the image lies on its server
	UsedBytes int64  `json:"used_bytes"` // the space that the image takes on the disk
	// Undescribed says why the disk has no usable description of the image, or is "". If it is set, the following
	// fields are zero.
	Undescribed string `json:"undescribed,omitempty"`

	Cluster   string    `json:"cluster,omitempty"`    // set only if the image comes from another cluster
	Volume    string    `json:"volume,omitempty"`     // the volume's present name, if the cluster knows it
	UUID      string    `json:"uuid,omitempty"`       // the volume's uuid, which a rename does not change
	SizeBytes int64     `json:"size_bytes,omitempty"` // the volume's size
	Standing  Standing  `json:"standing,omitempty"`   // how current the copy was when it was last described
	Since     time.Time `json:"since,omitzero"`       // when the image's description was written
	Fate      Fate      `json:"fate,omitempty"`       // what has become of its volume
}

// Found returns the found images of all the server's disks.
func (s *ServerStatus) Found() (list []FoundImage) {
	for i := range s.Disks {
		list = append(list, s.Disks[i].Found...)
	}
	return list
}

// Fate says what the cluster knows about the volume of a FoundImage.
type Fate string

// The values of Fate.
const (
	FateLiving  Fate = "living"
	FateRemoved Fate = "removed"  // the volume was removed while it had a master
	FateGivenUp Fate = "given-up" // the volume was removed without a master, so this image may be its last
	// FateOverruled means that the volume still exists, but the operator has forced a copy to become master that may
	// have been older than this image.
	FateOverruled Fate = "overruled"
	FateUnknown   Fate = "unknown" // the cluster has no record of the volume
)

// RecoverRequest is the body of POST /v1/recover.
type RecoverRequest struct {
	Volume string `json:"volume"` // required: the name of the volume to make; it also selects the image unless From is set
	// From is the FoundImage.Path of the image to use. By default it is the newest one of the volume.
	From       string `json:"from,omitempty"`
	NoMajority bool   `json:"no_majority,omitempty"` // proceed although servers do not answer
	// AcceptLoss allows an image that may lack writes or snapshots, and gives up any copy of the volume that still has its journal.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	DryRun     bool `json:"dry_run,omitempty"` // run the checks, and change nothing
}

// RecoverReport is the answer to a RecoverRequest.
type RecoverReport struct {
	Volume  string     `json:"volume"`         // the volume's name
	UUID    string     `json:"uuid,omitempty"` // the volume's new id; "" in a dry run
	Image   FoundImage `json:"image"`          // the image from which the volume is made
	Members []string   `json:"members"`        // the ids of the volume's servers
	// Warnings name the writes, servers and options that the recovered volume lacks.
	Warnings []string `json:"warnings,omitempty"`
}

// Recover makes a found image a volume again.
func (c *Client) Recover(ctx context.Context, q RecoverRequest) (RecoverReport, error) {
	return post[RecoverReport](ctx, c, "/v1/recover", q)
}

// DiscardRequest is the body of POST /v1/discard-image.
type DiscardRequest struct {
	Path       string `json:"path"`                  // required: the path of the image to delete, as the status lists it in FoundImage.Path
	AcceptLoss bool   `json:"accept_loss,omitempty"` // delete the image even if it may be the last one of its volume
	DryRun     bool   `json:"dry_run,omitempty"`     // run the checks, and change nothing
}

// DiscardImage deletes a found image.
func (c *Client) DiscardImage(ctx context.Context, q DiscardRequest) (FoundImage, error) {
	return post[FoundImage](ctx, c, "/v1/discard-image", q)
}
