package client

import (
	"context"
	"time"
)

// Standing says how complete a copy was when its server last described its image.
type Standing string

// The standings.
const (
	StandingInSync  Standing = "in-sync"
	StandingBehind  Standing = "behind"  // the volume continued without it, or did not wait for it
	StandingPartial Standing = "partial" // it was being filled, and mixes several moments
)

// FoundImage is an image on a server's disk that the server's data directory did not make: the server was
// reinstalled, or the disk comes from another one.
type FoundImage struct {
	Server    string `json:"server"`
	Disk      string `json:"disk"`
	Path      string `json:"path"`
	UsedBytes int64  `json:"used_bytes"`
	// Undescribed is why the disk does not say what the image is, or "". The following fields are then zero.
	Undescribed string `json:"undescribed,omitempty"`

	Cluster   string    `json:"cluster,omitempty"` // only if it is another one
	Volume    string    `json:"volume,omitempty"`  // the volume's present name, if the cluster knows it
	UUID      string    `json:"uuid,omitempty"`
	SizeBytes int64     `json:"size_bytes,omitempty"`
	Standing  Standing  `json:"standing,omitempty"`
	Since     time.Time `json:"since,omitzero"` // when it was described
	Fate      Fate      `json:"fate,omitempty"`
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

// The fates.
const (
	FateLiving  Fate = "living"
	FateRemoved Fate = "removed"  // while a master served it
	FateGivenUp Fate = "given-up" // it was removed without a master, so the image may be its last
	// FateOverruled means that the volume lives, but the operator has forced a copy to lead that may have been older.
	FateOverruled Fate = "overruled"
	FateUnknown   Fate = "unknown" // the cluster has no record of it
)

// RecoverRequest is the body of POST /v1/recover.
type RecoverRequest struct {
	Volume string `json:"volume"`
	// From is the FoundImage.Path of the image to use. By default it is the newest one of the volume.
	From       string `json:"from,omitempty"`
	NoMajority bool   `json:"no_majority,omitempty"` // proceed although servers do not answer
	// AcceptLoss allows a partial image, and gives up a copy that still has its journal.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	DryRun     bool `json:"dry_run,omitempty"`
}

// RecoverReport is the answer to a RecoverRequest.
type RecoverReport struct {
	Volume  string     `json:"volume"`
	UUID    string     `json:"uuid,omitempty"` // the volume's new id; "" in a dry run
	Image   FoundImage `json:"image"`
	Members []string   `json:"members"`
	// Warnings name the writes, servers and options that the volume lacks, beyond those of the lost journal.
	Warnings []string `json:"warnings,omitempty"`
}

// Recover makes a found image a volume again.
func (c *Client) Recover(ctx context.Context, q RecoverRequest) (RecoverReport, error) {
	return post[RecoverReport](ctx, c, "/v1/recover", q)
}

// DiscardRequest is the body of POST /v1/discard-image.
type DiscardRequest struct {
	Path       string `json:"path"`                  // FoundImage.Path
	AcceptLoss bool   `json:"accept_loss,omitempty"` // even if it may be the last image of its volume
	DryRun     bool   `json:"dry_run,omitempty"`
}

// DiscardImage deletes a found image.
func (c *Client) DiscardImage(ctx context.Context, q DiscardRequest) (FoundImage, error) {
	return post[FoundImage](ctx, c, "/v1/discard-image", q)
}
