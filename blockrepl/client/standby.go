package client

import (
	"context"
	"time"
)

// A standby is a volume that stays up to date by reading the backups of a volume in another cluster, its source. Once a
// standby is activated, it is the successor of the source, and the source is superseded.

// StandbyState says why a volume takes no new writers.
type StandbyState string

// The states in a StandbyStatus.
const (
	StandbyFollowing  StandbyState = "following"
	StandbyStopped    StandbyState = "stopped"    // a standby whose archive is no longer followed
	StandbyActivating StandbyState = "activating" // the standby is rolling back to its last consistent state
	StandbySuperseded StandbyState = "superseded" // not a standby: another cluster has activated a standby of this volume
)

// StateOrNone returns s.State, or "" if s is nil, as it is for an ordinary volume.
func (s *StandbyStatus) StateOrNone() StandbyState {
	if s == nil {
		return ""
	}
	return s.State
}

// StandbyStatus describes a standby, or a superseded volume.
type StandbyStatus struct {
	State   StandbyState `json:"state"`             // how the volume stands to its source
	Archive string       `json:"archive,omitempty"` // the location of the archive that it follows
	// SourceUUID identifies the volume that the standby follows. On a superseded volume it identifies the successor.
	// SourceCluster may be "".
	SourceUUID    string `json:"source_uuid"`
	SourceCluster string `json:"source_cluster,omitempty"`
	// Number and Time identify the state of the source that the standby would have if it were activated without reading
	// the archive again. They are zero until the first full copy is complete. On a superseded volume, Time is when the
	// successor was activated.
	Number  uint64    `json:"number"`
	Time    time.Time `json:"time,omitzero"`
	Removed bool      `json:"removed,omitempty"` // the source was removed; the standby stays
	// Spare is set if the source was replaced by another volume, or has another standby. The standby stays.
	Spare bool `json:"spare,omitempty"`
	// WantedName is the source's name, and is set while the standby cannot take that name, or another source has the
	// same name. Late is then set too.
	WantedName string `json:"wanted_name,omitempty"`
	// Late is set if the volume needs attention, and its Reason says why. A superseded volume always needs attention.
	Late bool `json:"late,omitempty"`
	// Proof says when the standby was last proven equal to its source. Its numbers are those of the source.
	Proof *Proof `json:"proof,omitempty"`

	// Measured is set if this status comes from the master of a following standby. Only that server fills in the fields
	// below.
	Measured bool `json:"measured,omitempty"`
	// LagSeconds is how far the standby is behind the newest state that the source has announced in the archive. It is
	// 0 if the standby has that state.
	LagSeconds float64 `json:"lag_seconds"`
	// Spoke is the time of the source's newest heartbeat or backup in the archive, or zero if none was read yet. Even
	// an idle source writes a heartbeat every minute, so a growing SilentSeconds means that the source or the archive
	// is dead.
	Spoke         time.Time `json:"spoke,omitzero"`
	SilentSeconds float64   `json:"silent_seconds"`
	Failure       string    `json:"failure,omitempty"` // why the last attempt to follow failed
	// Notes name what the standby could not take over from its source, such as a snapshot or the source's name.
	Notes []string `json:"notes,omitempty"`
}

// MissingStandby is a volume of a followed archive that should have a standby, and has none.
type MissingStandby struct {
	// Name is the source's name, or the beginning of SourceUUID if the name cannot be read. Both are "" in a final
	// entry that summarizes many further volumes.
	Name       string `json:"name"`
	SourceUUID string `json:"source_uuid"`
	Reason     string `json:"reason"` // why it has no standby, for people
}

// The URL paths of the standby commands. Any server accepts them.
const (
	FollowPath   = "/v1/archive/follows"
	ActivatePath = "/v1/archive/activations"
)

// FollowRequest makes the cluster follow an archive. It replaces an earlier request for the same archive.
type FollowRequest struct {
	URL string `json:"url"`           // "" with Stop means every archive
	Key string `json:"key,omitempty"` // the path of the archive's key file on every server; "" means the server's own key
	// Patterns select volumes by name, as path.Match does. Without any, all are followed.
	Patterns []string `json:"patterns,omitempty"`
	Copies   int      `json:"copies,omitempty"` // how many copies a new standby gets; 0 means as many as its source has
	Stop     bool     `json:"stop,omitempty"`   // stop following the archive
	// VolumesOnly leaves out the archive's projects, revocations and audit trail.
	VolumesOnly bool `json:"volumes_only,omitempty"`
	// Disconnect cuts off the clients of a superseded volume that is to become a standby.
	Disconnect bool `json:"disconnect,omitempty"`
	NoMajority bool `json:"no_majority,omitempty"` // proceed without a majority of the servers
	DryRun     bool `json:"dry_run,omitempty"`     // run the checks, and change nothing
}

// FollowReport answers a FollowRequest.
type FollowReport struct {
	Archives []string         `json:"archives"`           // the archive of the request, or all archives if the request stops all
	Volumes  []FollowedVolume `json:"volumes"`            // what the request does about each archived volume
	Warnings []string         `json:"warnings,omitempty"` // what the operator should know, as texts for people
	// Settings is nil unless the archive has projects, revocations or audit entries that the cluster lacked.
	Settings *AdoptedSettings `json:"settings,omitempty"`
}

// FollowAction is what a FollowRequest does about one archived volume.
type FollowAction string

// The actions.
const (
	FollowCreates  FollowAction = "create"   // the archived volume gets a new standby
	FollowConverts FollowAction = "convert"  // a superseded or unused volume becomes the standby
	FollowKeeps    FollowAction = "continue" // the archived volume already has a standby
)

// FollowedVolume is one line of a FollowReport.
type FollowedVolume struct {
	Volume        string       `json:"volume"`             // the standby's name in this cluster
	Source        string       `json:"source"`             // the source's name in the archive
	SourceUUID    string       `json:"source_uuid"`        // the uuid of the archived volume
	SourceCluster string       `json:"source_cluster"`     // the cluster that backs the volume up
	SizeBytes     int64        `json:"size_bytes"`         // the volume's size
	Action        FollowAction `json:"action"`             // what the request does about the volume
	Snapshot      string       `json:"snapshot,omitempty"` // the snapshot that keeps the content of a converted superseded volume
	Unmet         []string     `json:"unmet,omitempty"`    // the source's options that this cluster cannot satisfy
	Misnamed      string       `json:"misnamed,omitempty"` // why the standby cannot be activated under the name Source
	Failure       string       `json:"failure,omitempty"`  // why that has failed, or ""
	Outcome       Outcome      `json:"outcome,omitempty"`  // set with Failure
	Cause         Cause        `json:"cause,omitempty"`    // the cause of Failure, if it is known
}

// Follow starts, changes or stops the following of an archive. It does not wait for the standbys to copy their content.
func (c *Client) Follow(ctx context.Context, q FollowRequest) (FollowReport, error) {
	return Reported(post[FollowReport](ctx, c, FollowPath, q))
}

// ActivateRequest makes standbys ordinary volumes.
type ActivateRequest struct {
	// Volumes holds names, patterns, or at least 8 digits of UUIDs. All selects every standby whose source was not
	// removed or replaced, and stops following.
	Volumes []string `json:"volumes,omitempty"`
	All     bool     `json:"all,omitempty"`
	// IgnoreArchive activates the standby with the content that it already has, without reading the newer backups in
	// the archive.
	IgnoreArchive bool `json:"ignore_archive,omitempty"`
	// AcceptLoss reactivates a superseded volume with its own content. Its successor in the other cluster is then
	// superseded in turn. It also activates a standby whose source has another branch in the archive, or that may be wrong.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	DryRun     bool `json:"dry_run,omitempty"` // run the checks, and change nothing
}

// ActivateReport answers an ActivateRequest.
type ActivateReport struct {
	Volumes  []Activation `json:"volumes"`            // the outcome for each volume
	Warnings []string     `json:"warnings,omitempty"` // what the operator should know, as texts for people
	// Settings is nil unless the archive has projects, revocations or audit entries that the cluster lacked.
	Settings *AdoptedSettings `json:"settings,omitempty"`
}

// Activation is the outcome for one volume.
type Activation struct {
	Volume string `json:"volume"` // the volume's name
	UUID   string `json:"uuid"`   // the volume's uuid, which a rename does not change
	// SourceUUID, Number and Time identify the state that the activated volume has. SourceUUID equals UUID if the
	// volume kept its own content.
	SourceUUID string    `json:"source_uuid,omitempty"`
	Number     uint64    `json:"number"`
	Time       time.Time `json:"time,omitzero"`
	Already    bool      `json:"already,omitempty"` // an earlier command has activated the volume
	// Incomplete says why the source may have had newer writes than the activated volume has. It is "" if the volume
	// has the last state in the archive.
	Incomplete string `json:"incomplete,omitempty"`
	Skipped    string `json:"skipped,omitempty"` // why ActivateRequest.All has left the volume out
	Failure    string `json:"failure,omitempty"` // why the volume is not active, or may not be
	// Outcome is set with Failure. After OutcomeUnknown the volume may be active. OutcomeIncomplete is also reported
	// for a source that has no standby, in which case UUID is "", and for a source whose standby has another name.
	Outcome Outcome `json:"outcome,omitempty"`
	Cause   Cause   `json:"cause,omitempty"` // the cause of Failure, if it is known
	// Share is the volume's dormant share, or nil; see ShareList.
	Share *Share `json:"share,omitempty"`
	// WrongBlocks is set if the volume may differ from what its source held at Number. Incomplete then says why.
	WrongBlocks bool `json:"wrong_blocks,omitempty"`
}

// Activate turns standbys into ordinary volumes, and returns when they accept writers. After an interruption, repeating
// the request finishes the rest.
func (c *Client) Activate(ctx context.Context, q ActivateRequest) (ActivateReport, error) {
	return Reported(post[ActivateReport](ctx, c, ActivatePath, q))
}
