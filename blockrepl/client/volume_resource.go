package client

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strings"
)

// VolumeResource is a volume at /v1/volumes/{name}, as it is written and read. A field that is absent gets its default
// in a PUT, and stays unchanged in a PATCH. docs/volumes/options.md explains the options.
type VolumeResource struct {
	Name      string `json:"name,omitempty"`       // another name in a PATCH renames the volume
	SizeBytes *int64 `json:"size_bytes,omitempty"` // required in a PUT; it can only grow

	Copies    *int64   `json:"copies,omitempty"`   // the number of synchronous copies; only an admin may change it
	Servers   []string `json:"servers,omitzero"`   // the servers with those copies; a PATCH cannot change them, but healing can
	Witnesses []string `json:"witnesses,omitzero"` // the servers that only vote; a PATCH cannot change them
	Async     []string `json:"async,omitzero"`     // the servers with asynchronous copies; a PATCH cannot change them
	Shared    *bool    `json:"shared,omitempty"`   // several clients may write at once; a PATCH cannot change it
	Image     *string  `json:"image,omitempty"`    // the path of the data on each server; only for a PUT

	OnDegraded        *string   `json:"on_degraded,omitempty"`         // suspend, continue or majority
	KeepBytes         *int64    `json:"keep_bytes,omitempty"`          // the recent writes that are kept for a server that is down
	HistorySeconds    *int64    `json:"history_seconds,omitempty"`     // how long every past moment stays available; 0 is off
	Bookmarks         *string   `json:"bookmarks,omitempty"`           // the schedule of snapshots, such as "hourly:24,daily:7"; "" is off
	ScrubEverySeconds *int64    `json:"scrub_every_seconds,omitempty"` // the interval between checks of all data; 0 is off
	Follow            *string   `json:"follow,omitempty"`              // what moves to the writer's server: master, copy or off
	IOPS              *int64    `json:"iops,omitempty"`                // the limit of requests per second; 0 is off
	BandwidthBytes    *int64    `json:"bandwidth_bytes,omitempty"`     // the limit of bytes per second; 0 is off
	HealAfterSeconds  *int64    `json:"heal_after_seconds,omitempty"`  // when an absent member is replaced; 0 is off
	Tags              *[]string `json:"tags,omitempty"`                // the tags that a server needs to get a copy
	Apart             *string   `json:"apart,omitempty"`               // the label in which the servers' places must differ; "" is off
	Backup            *bool     `json:"backup,omitempty"`              // whether the servers back the volume up
	Label             *string   `json:"label,omitempty"`               // what the volume is for
	Group             *string   `json:"group,omitempty"`               // names the volumes that are snapshotted together; "" is off

	// Chosen, CloneOf and DataBytes are only for a PUT, and never returned; see CreateRequest.
	Chosen    bool   `json:"chosen,omitempty"`
	CloneOf   string `json:"clone_of,omitempty"`
	DataBytes int64  `json:"data_bytes,omitempty"`
	// Origin and Claim are only for a PATCH, and never returned; see SetRequest.
	Origin *string `json:"origin,omitempty"`
	Claim  *string `json:"claim,omitempty"`

	UUID  string      `json:"uuid,omitempty"`  // read-only; a PATCH with another volume's uuid is refused
	State VolumeState `json:"state,omitempty"` // the volume's health; read-only

	// The answer to a PUT or a PATCH has the reports of the changes that were made, or would be.
	Created *CreateReport `json:"created,omitempty"` // the report of a PUT; read-only
	Resized *ResizeReport `json:"resized,omitempty"` // the report of a new size; read-only
	Set     *SetReport    `json:"set,omitempty"`     // the report of new options; read-only
	Renamed *RenameReport `json:"renamed,omitempty"` // the report of a new name; read-only
}

// Options returns the report of a PATCH of the options, or else the volume's options in that form.
func (v *VolumeResource) Options() SetReport {
	if v.Set != nil {
		return *v.Set
	}
	return SetReport{Volume: v.Name, OnDegraded: orZero(v.OnDegraded), KeepBytes: orZero(v.KeepBytes), Label: orZero(v.Label), HistorySeconds: v.HistorySeconds,
		Placement: &Placement{HealAfterSeconds: orZero(v.HealAfterSeconds), Tags: orZero(v.Tags), Apart: orZero(v.Apart)},
		Settings: &Settings{ScrubEverySeconds: orZero(v.ScrubEverySeconds), Snapshots: orZero(v.Bookmarks), IOPS: orZero(v.IOPS), Group: orZero(v.Group),
			BandwidthBytes: orZero(v.BandwidthBytes), Follow: strings.TrimPrefix(orZero(v.Follow), "off"), NoBackup: v.Backup != nil && !*v.Backup}}
}

func orZero[T any](p *T) T { return *cmp.Or(p, new(T)) }

// ChangeFlags are the flags of a request that changes a volume or a snapshot. The zero value is the safe choice.
type ChangeFlags struct {
	DryRun      bool // run the checks, and return the resource as it would be
	IgnoreSpace bool // PutVolume, PatchVolume: skip the check for free space
	NoMajority  bool // PutVolume, PatchVolume, DeleteVolume: proceed although servers do not answer
	AcceptLoss  bool // PatchVolume: a shorter history or schedule may delete snapshots, and one copy may be left; DeleteVolume: as in RemoveRequest
	Disconnect  bool // DeleteVolume: disconnect the attached clients
	KeepShares  bool // PatchVolume: a new name may take the volume out of its project although it has a share
	AsPlatform  bool // DeleteSnapshot, DeleteVolume: as in SnapshotRequest and RemoveRequest
}

func (f ChangeFlags) query() string {
	return flags(map[string]bool{"dry_run": f.DryRun, "ignore_space": f.IgnoreSpace, "no_majority": f.NoMajority,
		"accept_loss": f.AcceptLoss, "disconnect": f.Disconnect, "keep_shares": f.KeepShares, "as_platform": f.AsPlatform})
}

// GetVolume reads a volume. The error has CauseNotFound only if the volume certainly does not exist.
func (c *Client) GetVolume(ctx context.Context, name string) (VolumeResource, error) {
	return get[VolumeResource](ctx, c, volumeResourcePath(name))
}

// PutVolume creates a volume. It never replaces one: the error has CauseExists if the name is taken.
func (c *Client) PutVolume(ctx context.Context, name string, v VolumeResource, f ChangeFlags) (VolumeResource, error) {
	return c.changeVolume(ctx, http.MethodPut, name, v, f)
}

// PatchVolume changes the fields that are set in v. The error has CauseCannotShrink if the volume is larger than v.
func (c *Client) PatchVolume(ctx context.Context, name string, v VolumeResource, f ChangeFlags) (VolumeResource, error) {
	return c.changeVolume(ctx, http.MethodPatch, name, v, f)
}

// DeleteVolume removes a volume, which Restore can bring back for some days. The error has CauseInUse if the volume has
// clients or a share, and CauseHeld if it has a held snapshot.
func (c *Client) DeleteVolume(ctx context.Context, name string, f ChangeFlags) (RemoveReport, error) {
	return send[RemoveReport](ctx, c, http.MethodDelete, volumeResourcePath(name)+f.query(), nil)
}

func (c *Client) changeVolume(ctx context.Context, method, name string, body any, f ChangeFlags) (VolumeResource, error) {
	return send[VolumeResource](ctx, c, method, volumeResourcePath(name)+f.query(), body)
}

func volumeResourcePath(name string) string { return "/v1/volumes/" + url.PathEscape(name) }
