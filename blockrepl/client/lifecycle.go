package client

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
)

// Creating, listing, renaming and removing volumes. Any server accepts these requests, even if it is not a
// member of the volume.

// CreateRequest describes a new volume.
type CreateRequest struct {
	SizeBytes int64 `json:"size_bytes"` // required: the volume's size
	// Servers lists the servers that get a copy; the first is the initial master. If it is empty, the cluster chooses
	// them.
	Servers   []string `json:"servers,omitempty"`
	Witnesses []string `json:"witnesses,omitempty"` // the servers that vote and hold no data
	Async     []string `json:"async,omitempty"`     // the servers with a copy that no write waits for
	// OnDegraded is suspend, continue or majority; "": majority with three servers or more that
	// vote, else suspend.
	OnDegraded string `json:"on_degraded,omitempty"`
	KeepBytes  int64  `json:"keep_bytes,omitempty"` // 0: the default
	// HistorySeconds is how long every past moment stays available; 0 disables history.
	HistorySeconds int64  `json:"history_seconds,omitempty"`
	Shared         bool   `json:"shared,omitempty"` // several clients may write at the same time
	Image          string `json:"image,omitempty"`  // the same path on every server; "": below its data directory
	// Copies, Tags and Apart guide the choice of servers if Servers is empty; see Placement. The default is three
	// copies. Two copies get a witness.
	Copies int      `json:"copies,omitempty"`
	Tags   []string `json:"tags,omitempty"`
	Apart  string   `json:"apart,omitempty"`
	// Chosen says that the caller has already chosen Servers according to Tags and Apart. The volume then keeps those
	// two options, and its copies go onto disks that have the tags.
	Chosen bool `json:"chosen,omitempty"`
	// HealAfterSeconds is how long a member may be away or out of sync before it is replaced; 0 is off. The default is
	// an hour if Servers and Image are empty, and otherwise off.
	HealAfterSeconds *int64 `json:"heal_after_seconds,omitempty"`
	// Follow says what moves to the server of the volume's only writer: "master", "copy" (the master and a copy) or
	// "off". The default is master if Servers is empty, and otherwise off.
	Follow string `json:"follow,omitempty"`
	// Snapshots is the schedule of snapshots, such as "hourly:24,daily:7". IOPS and BandwidthBytes limit the requests
	// and the bytes per second of all clients together.
	Snapshots      string `json:"bookmarks,omitempty"`
	IOPS           int64  `json:"iops,omitempty"`
	BandwidthBytes int64  `json:"bandwidth_bytes,omitempty"`
	// ScrubEverySeconds is the interval between checks of all data, Backup says whether the volume is archived, and
	// Label says what the volume is for.
	ScrubEverySeconds *int64 `json:"scrub_every_seconds,omitempty"`
	Backup            *bool  `json:"backup,omitempty"`
	Label             string `json:"label,omitempty"`
	// Group names the volumes that are snapshotted together.
	Group string `json:"group,omitempty"`
	// CloneOf is the source's uuid if this is the partial volume of a clone. Its name must then end in PartialSuffix,
	// and blocks that it can share with the source need no free space.
	CloneOf string `json:"clone_of,omitempty"`
	// DataBytes, unless it is 0, is the free space that each copy needs, instead of SizeBytes. It is for a thin volume
	// whose amount of data is known; see FromArchiveReport.DataBytes.
	DataBytes int64 `json:"data_bytes,omitempty"`
	// DryRun runs the checks and changes nothing.
	DryRun bool `json:"dry_run,omitempty"`
	// IgnoreSpace skips the check for space, and NoMajority the check for a majority of the servers.
	IgnoreSpace bool `json:"ignore_space,omitempty"`
	NoMajority  bool `json:"no_majority,omitempty"`
}

// CreateReport describes the new volume, which is ready for use.
type CreateReport struct {
	Volume     string   `json:"volume"`      // the volume's name
	UUID       string   `json:"uuid"`        // the volume's uuid, which a rename does not change
	SizeBytes  int64    `json:"size_bytes"`  // the volume's size
	Servers    []string `json:"servers"`     // the servers that hold a copy
	Witnesses  []string `json:"witnesses"`   // the servers that vote and hold no data
	Async      []string `json:"async"`       // the servers with a copy that no write waits for
	OnDegraded string   `json:"on_degraded"` // the policy for a copy that falls silent: suspend, continue or majority

	Placement *Placement `json:"placement,omitempty"` // nil if none of its options is set
	// Warning names a disk that is heavily overcommitted, or is "".
	Warning string `json:"warning,omitempty"`
	// Shortfall is a warning that the volume got only two members because other servers are cordoned, or "". It states
	// the consequence and the command to type.
	Shortfall string `json:"shortfall,omitempty"`
	Degraded
}

// Degraded describes a new volume that lacks some of its members. It is zero if all have the volume.
type Degraded struct {
	State VolumeState `json:"state,omitempty"` // StateDegraded
	// Absent lists the members that did not answer, or could not make the clone from their own copy. Each catches up
	// later, or is replaced.
	Absent []string `json:"absent,omitempty"`
}

// DegradedBy returns the Degraded of a volume that lacks these members.
func DegradedBy(absent []string) Degraded {
	if len(absent) == 0 {
		return Degraded{}
	}
	return Degraded{StateDegraded, absent}
}

// Create creates a volume and returns once clients can use it. A refusal leaves nothing behind on any server.
func (c *Client) Create(ctx context.Context, volume string, q CreateRequest) (CreateReport, error) {
	f := ChangeFlags{DryRun: q.DryRun, IgnoreSpace: q.IgnoreSpace, NoMajority: q.NoMajority}
	q.DryRun, q.IgnoreSpace, q.NoMajority = false, false, false
	r, err := c.changeVolume(ctx, http.MethodPut, volume, q, f)
	return *cmp.Or(r.Created, &CreateReport{Volume: r.Name, UUID: r.UUID, SizeBytes: orZero(r.SizeBytes),
		Servers: r.Servers, Witnesses: r.Witnesses, Async: r.Async, OnDegraded: orZero(r.OnDegraded)}), err
}

// RenameRequest gives a volume another name.
type RenameRequest struct {
	To string `json:"to"` // required: the new name
	// NoMajority proceeds without a majority of the cluster's servers. Only servers send it to each other in a body.
	NoMajority bool `json:"force,omitempty"`
	DryRun     bool `json:"dry_run,omitempty"` // run the checks and change nothing
	// KeepShares lets a volume leave its project although it has a share, whose clients keep their access.
	KeepShares bool `json:"keep_shares,omitempty"`
}

// RenameReport is the response to a RenameRequest.
type RenameReport struct {
	Volume string `json:"volume"` // the volume's new name
	// OldNames lists the volume's former names, which stay valid until the clients that use them have detached.
	OldNames []string `json:"old_names"`
}

// Rename renames a volume without interrupting attached clients.
func (c *Client) Rename(ctx context.Context, volume string, q RenameRequest) (RenameReport, error) {
	f := ChangeFlags{DryRun: q.DryRun, NoMajority: q.NoMajority, KeepShares: q.KeepShares}
	r, err := c.changeVolume(ctx, http.MethodPatch, volume, VolumeResource{Name: q.To}, f)
	return *cmp.Or(r.Renamed, &RenameReport{Volume: r.Name, OldNames: []string{}}), err
}

// RemoveRequest removes a volume, or a copy of it.
type RemoveRequest struct {
	// Copy removes only the server's leftover copy of a volume that it has left. It is refused while the
	// server is a member.
	Copy       bool `json:"copy,omitempty"`
	Disconnect bool `json:"disconnect,omitempty"`  // disconnect the attached clients instead of refusing
	NoMajority bool `json:"no_majority,omitempty"` // proceed without a majority, and give up a volume whose servers do not answer
	DryRun     bool `json:"dry_run,omitempty"`     // run the checks and change nothing
	// AcceptLoss allows a removal that takes held snapshots along, that cannot be undone, or that deletes the snapshots
	// of a removed volume. For an admin, it also deletes a former copy although the volume still needs its data.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	// AsPlatform passes on a user's order to Kubernetes, Docker or Proxmox. It accepts the loss of the volume and of that
	// platform's snapshots, but not of a snapshot that a person holds, or has named and could not get back.
	AsPlatform bool `json:"as_platform,omitempty"`
}

// RemoveReport is the response to a RemoveRequest.
type RemoveReport struct {
	Volume string `json:"volume"` // the volume's name
	// KeptSeconds is how long Restore can bring the volume back; 0 if nothing was kept.
	KeptSeconds int64 `json:"kept_seconds"`
	// Warning says why the volume may be deleted for good before that time.
	Warning string `json:"warning,omitempty"`
}

// Remove takes a volume out of service. It deletes NAME~UUID for good. See LossOf for the refusals that AcceptLoss lifts.
func (c *Client) Remove(ctx context.Context, volume string, q RemoveRequest) (RemoveReport, error) {
	query := flags(map[string]bool{"accept_loss": q.AcceptLoss, "for_good": !ValidName(volume), "copy": q.Copy, "as_platform": q.AsPlatform,
		"disconnect": q.Disconnect, "no_majority": q.NoMajority, "dry_run": q.DryRun})
	return send[RemoveReport](ctx, c, http.MethodDelete, volumeResourcePath(volume)+query, nil)
}

// RestoreRequest is the body of POST /v1/volumes/{name}/restore.
type RestoreRequest struct {
	NoMajority bool `json:"no_majority,omitempty"` // proceed without a majority of the cluster's servers
	DryRun     bool `json:"dry_run,omitempty"`     // run the checks and change nothing
}

// RestoreReport is the response to a RestoreRequest.
type RestoreReport struct {
	Volume string `json:"volume"` // the volume's name
	// Warning names a disk that is heavily overcommitted, or is "".
	Warning string `json:"warning,omitempty"`
}

// Restore brings a removed volume back, as it was.
func (c *Client) Restore(ctx context.Context, volume string, q RestoreRequest) (RestoreReport, error) {
	return command[RestoreReport](ctx, c, volume, "restore", q)
}

// VolumeList is the answer to GET /v1/volumes.
type VolumeList struct {
	Volumes []VolumeLine `json:"volumes"` // sorted by name
	Removed []KeptVolume `json:"removed"` // removed volumes that can still be restored
	// Incomplete says why the server cannot know all volumes, as in ClusterStatus, or is "".
	Incomplete string `json:"incomplete,omitempty"`
	// Next is set on every page but the last. It is the ListQuery.After of the next page.
	Next string `json:"next,omitempty"`
	// Projects lists the projects with their use. It is nil in a cluster without projects.
	Projects []Project `json:"projects,omitempty"`
}

// VolumeLine is a volume in a list.
type VolumeLine struct {
	Name      string      `json:"name"`            // the volume's name
	UUID      string      `json:"uuid"`            // the volume's uuid, which a rename does not change
	SizeBytes int64       `json:"size_bytes"`      // the volume's size
	State     VolumeState `json:"state"`           // the volume's health
	Master    string      `json:"master"`          // "" when there is none
	InSync    []string    `json:"in_sync"`         // the servers whose copies have every completed write
	Members   []string    `json:"members"`         // the ids of the volume's servers
	Label     string      `json:"label,omitempty"` // a text that says what the volume is for
	Group     string      `json:"group,omitempty"` // names the volumes that are snapshotted together
	// UsedBytes is the disk space of the largest copy in sync, without its snapshots and its journal. It is absent if no
	// such copy answers, or if the volume has the option "image".
	UsedBytes *int64 `json:"used_bytes,omitempty"`
	// Claim is a note from which an orchestrator's driver, such as the CSI driver, rebuilds its objects for the volume:
	// at most 512 bytes of printable ASCII without spaces. Restored volumes and standbys inherit the note, and clones
	// do not.
	Claim string `json:"claim,omitempty"`
	// Standby is "" unless the volume is a standby, or is superseded.
	Standby StandbyState `json:"standby,omitempty"`
	// Project is the name of the project that the volume belongs to, or "".
	Project string `json:"project,omitempty"`
	// Share is the kind of the volume's share, or "".
	Share ShareKind `json:"share,omitempty"`
}

// Presence is the answer to GET /v1/volumes/{name}/presence?uuid=.
type Presence struct {
	// Gone is set if the volume was removed, or if every server says that it does not have the volume.
	Gone   bool     `json:"gone"`
	Silent []string `json:"silent"` // servers that may hold volumes and did not answer
}

// Presence reports whether a volume is really gone, or only missing because its servers are down. It asks about the
// volume with the given uuid, or about any volume of the given name if uuid is "".
func (c *Client) Presence(ctx context.Context, name, uuid string) (Presence, error) {
	return get[Presence](ctx, c, "/v1/volumes/"+url.PathEscape(name)+"/presence?uuid="+url.QueryEscape(uuid))
}
