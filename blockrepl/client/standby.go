package client

import (
	"context"
	"time"
)

// A standby is a volume that follows the archive of a volume in another cluster, its source. Once it is activated it
// is the successor of the source, which is then superseded.

// StandbyState says why a volume takes no new writers.
type StandbyState string

// The states in a StandbyStatus.
const (
	StandbyFollowing  StandbyState = "following"
	StandbyStopped    StandbyState = "stopped"    // a standby whose archive is no longer followed
	StandbyActivating StandbyState = "activating" // it is going back to its last whole state
	StandbySuperseded StandbyState = "superseded" // not a standby: another cluster has activated one of this volume
)

// Role returns the word that stands beside the volume's state: "standby", "superseded", or "" for an ordinary volume.
func (s StandbyState) Role() string {
	if s == "" || s == StandbySuperseded {
		return string(s)
	}
	return "standby"
}

// StateOrNone returns s.State, or "" if s is nil, as that of an ordinary volume is.
func (s *StandbyStatus) StateOrNone() StandbyState {
	if s == nil {
		return ""
	}
	return s.State
}

// StandbyStatus describes a standby, or a superseded volume.
type StandbyStatus struct {
	State   StandbyState `json:"state"`
	Archive string       `json:"archive,omitempty"`
	// SourceUUID is the volume that is followed, or the successor of a superseded one. SourceCluster may be "".
	SourceUUID    string `json:"source_uuid"`
	SourceCluster string `json:"source_cluster,omitempty"`
	// Number and Time are the source's moment that an activation without the archive would get. They are zero until the
	// first copy is complete. On a superseded volume, Time is that of the successor's activation.
	Number  uint64    `json:"number"`
	Time    time.Time `json:"time,omitzero"`
	Removed bool      `json:"removed,omitempty"` // the source was removed; the standby stays
	// Spare is set if the source was replaced by another volume, or has another standby. The standby stays.
	Spare bool `json:"spare,omitempty"`
	// WantedName is the source's name while the standby cannot have it, or another source has it too. Late is set then.
	WantedName string `json:"wanted_name,omitempty"`
	// Late is set if the volume's Reason says that it needs attention. A superseded volume always does.
	Late bool `json:"late,omitempty"`

	// Measured is set on the master of a volume that follows. Only it has the fields below.
	Measured bool `json:"measured,omitempty"`
	// LagSeconds is how far the standby is behind the source's last word. It is 0 if it has all of that.
	LagSeconds float64 `json:"lag_seconds"`
	// Spoke is the time of that word, or zero if none was read yet. An idle source speaks every minute, so a growing
	// SilentSeconds means that the source or the archive is dead.
	Spoke         time.Time `json:"spoke,omitzero"`
	SilentSeconds float64   `json:"silent_seconds"`
	Failure       string    `json:"failure,omitempty"` // why the last attempt to follow failed
	// Notes name what could not be followed, such as a snapshot or the source's name.
	Notes []string `json:"notes,omitempty"`
}

// MissingStandby is a volume of a followed archive that should have a standby, and has none.
type MissingStandby struct {
	// Name is the beginning of SourceUUID if the name cannot be read. Both are "" in a last entry that stands for many.
	Name       string `json:"name"`
	SourceUUID string `json:"source_uuid"`
	Reason     string `json:"reason"`
}

// The paths of the commands. Any server accepts them, but one of 0.3.0.
const (
	FollowPath   = "/v1/archive/follow"
	ActivatePath = "/v1/archive/activate"
)

// FollowRequest makes the cluster follow an archive. It replaces an earlier request for the same archive.
type FollowRequest struct {
	URL string `json:"url"`           // "" with Stop means every archive
	Key string `json:"key,omitempty"` // the file with its key, on every server; "": the server's own key
	// Patterns select volumes by name, as path.Match does. Without any, all are followed.
	Patterns []string `json:"patterns,omitempty"`
	Copies   int      `json:"copies,omitempty"` // of new standbys; 0: as many as the source has
	Stop     bool     `json:"stop,omitempty"`
	// Disconnect cuts off the clients of a superseded volume that is to become a standby.
	Disconnect bool `json:"disconnect,omitempty"`
	NoMajority bool `json:"no_majority,omitempty"`
	DryRun     bool `json:"dry_run,omitempty"`
}

// FollowReport answers a FollowRequest.
type FollowReport struct {
	Archives []string         `json:"archives"` // one, unless the request stops all
	Volumes  []FollowedVolume `json:"volumes"`
	Warnings []string         `json:"warnings,omitempty"`
}

// FollowAction is what a FollowRequest does about one archived volume.
type FollowAction string

// The actions.
const (
	FollowCreates  FollowAction = "create"   // it gets a new standby
	FollowConverts FollowAction = "convert"  // a superseded or unused volume becomes its standby
	FollowKeeps    FollowAction = "continue" // it has a standby
)

// FollowedVolume is one line of a FollowReport.
type FollowedVolume struct {
	Volume        string       `json:"volume"` // in this cluster
	Source        string       `json:"source"` // its name in the archive
	SourceUUID    string       `json:"source_uuid"`
	SourceCluster string       `json:"source_cluster"`
	SizeBytes     int64        `json:"size_bytes"`
	Action        FollowAction `json:"action"`
	Snapshot      string       `json:"snapshot,omitempty"` // holds what a superseded volume had
	Unmet         []string     `json:"unmet,omitempty"`    // the source's options that cannot hold here
	Misnamed      string       `json:"misnamed,omitempty"` // why the standby cannot be activated under the name Source
	Failure       string       `json:"failure,omitempty"`
	Outcome       Outcome      `json:"outcome,omitempty"` // set with Failure
}

// Follow starts, changes or stops the following of an archive. It does not wait for the content.
func (c *Client) Follow(ctx context.Context, q FollowRequest) (FollowReport, error) {
	r, err := post[FollowReport](ctx, c, FollowPath, q)
	return r, explainNoRoute(err, "cannot follow an archive")
}

// ActivateRequest makes standbys ordinary volumes.
type ActivateRequest struct {
	// Volumes holds names, patterns, or at least 8 digits of UUIDs. All selects every standby whose source was not
	// removed or replaced, and stops following.
	Volumes []string `json:"volumes,omitempty"`
	All     bool     `json:"all,omitempty"`
	// IgnoreArchive activates what the standby has, without reading the rest of the archive.
	IgnoreArchive bool `json:"ignore_archive,omitempty"`
	// AcceptLoss keeps a superseded volume's own content, and so supersedes its successor.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	DryRun     bool `json:"dry_run,omitempty"`
}

// ActivateReport answers an ActivateRequest.
type ActivateReport struct {
	Volumes  []Activation `json:"volumes"`
	Warnings []string     `json:"warnings,omitempty"`
}

// Activation is the outcome for one volume.
type Activation struct {
	Volume string `json:"volume"`
	UUID   string `json:"uuid"`
	// SourceUUID, Number and Time are the moment that the volume got. SourceUUID is UUID if it kept its own content.
	SourceUUID string    `json:"source_uuid,omitempty"`
	Number     uint64    `json:"number"`
	Time       time.Time `json:"time,omitzero"`
	Already    bool      `json:"already,omitempty"` // an earlier command has activated it
	// Incomplete says why the source may have had a later state, or is "" if this is the last one in the archive.
	Incomplete string `json:"incomplete,omitempty"`
	Skipped    string `json:"skipped,omitempty"` // why All has left it out
	Failure    string `json:"failure,omitempty"` // why it is not active, or may not be
	// Outcome is set with Failure. After OutcomeUnknown the volume may be active. OutcomeIncomplete also stands for a
	// volume that has no standby, or none under its name; UUID is "" in the first case.
	Outcome Outcome `json:"outcome,omitempty"`
}

// Activate returns when the volumes take writers. After an interruption the same request finishes the rest.
func (c *Client) Activate(ctx context.Context, q ActivateRequest) (ActivateReport, error) {
	r, err := post[ActivateReport](ctx, c, ActivatePath, q)
	return r, explainNoRoute(err, "cannot activate standbys")
}
