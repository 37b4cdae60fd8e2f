package client

import (
	"context"
	"net/url"
)

// This file has the requests that place copies, replace lost servers (heal), empty servers and disks (drain), and even
// out disk use (level). Any server accepts these requests.

// Placement holds a volume's options for choosing and replacing its servers.
type Placement struct {
	HealAfterSeconds int64    `json:"heal_after_seconds"` // how long a member may be away or out of sync before it is replaced; 0: off
	Tags             []string `json:"tags,omitempty"`     // a server needs all of them to receive a copy
	Apart            string   `json:"apart,omitempty"`    // a key of the servers' location, such as zone, in which all members must differ
}

// CopyMove is the replacement of one member of a volume: planned, waiting or under way.
type CopyMove struct {
	Volume string `json:"volume"`       // the volume's name
	From   string `json:"from"`         // the server that gives up its part
	To     string `json:"to,omitempty"` // "" until a server is chosen
	// FromDisk and ToDisk are set where the disk is known and matters. A move between two disks of one server has
	// that server as both From and To.
	FromDisk  string    `json:"from_disk,omitempty"`
	ToDisk    string    `json:"to_disk,omitempty"`
	Cause     string    `json:"cause"`            // heal, drain, balance or upgrade
	State     MoveState `json:"state"`            // how far the move has come
	Reason    string    `json:"reason,omitempty"` // why the move is waiting or blocked
	Next      string    `json:"next,omitempty"`   // advice for the operator
	DataBytes int64     `json:"data_bytes"`       // how much there is to copy; 0 for a witness
	// LeftSeconds is the time until heal_after runs out or, for a running move in a MoveReport, until its
	// copying ends. It is 0 if unknown.
	LeftSeconds int64 `json:"left_seconds,omitempty"`
	// Advice is Next with its operations.
	Advice Advice `json:"advice,omitzero"`
}

// MoveState is how far a CopyMove has progressed.
type MoveState string

// The states of a move.
const (
	MovePlanned MoveState = "planned" // only planned, by a dry run
	MoveWaiting MoveState = "waiting" // waiting for heal_after to pass, or for other moves to finish
	MoveBlocked MoveState = "blocked" // impossible until the cluster changes or the operator acts
	MoveRunning MoveState = "running"
)

// MoveReport lists moves, by volume.
type MoveReport struct {
	Moves []CopyMove `json:"moves"` // the moves that are planned, waiting, blocked or running
	// Silent lists the connected servers that did not answer. Moves lacks the volumes of which those servers are the
	// master.
	Silent []string `json:"silent,omitempty"`
	// Removed is set by `server drain`. It lists the removed but restorable volumes whose data stays on the server. In
	// a report about a disk it also includes outdated copies of former members.
	Removed []KeptVolume `json:"removed,omitempty"`
	// Stays says why a drained disk still cannot be taken out, for example because another disk is on the same drive.
	// Next is the advice.
	Stays string `json:"stays,omitempty"`
	Next  string `json:"next,omitempty"`
}

// CopyMoves returns the cluster's unfinished moves. If from names a server, it instead returns one entry for
// each volume that the server still holds, and likewise if it names a disk as SERVER/DISK.
func (c *Client) CopyMoves(ctx context.Context, from string) (MoveReport, error) {
	return get[MoveReport](ctx, c, "/v1/moves?"+url.Values{"from": {from}}.Encode())
}

// DrainRequest is the body of POST /v1/drain.
type DrainRequest struct {
	Server string `json:"server"`            // required: the server's id
	DryRun bool   `json:"dry_run,omitempty"` // run the checks, and change nothing
	Undo   bool   `json:"undo,omitempty"`    // the server accepts volumes again
}

// Drain starts moving all volumes off a server, and returns without waiting. Only a dry run reports moves.
func (c *Client) Drain(ctx context.Context, q DrainRequest) (MoveReport, error) {
	return post[MoveReport](ctx, c, "/v1/drain", q)
}

// DiskDrainRequest is the body of POST /v1/drain-disk.
type DiskDrainRequest struct {
	Server string `json:"server"`            // required: the server's id
	Disk   string `json:"disk"`              // required: the disk's name on its server
	DryRun bool   `json:"dry_run,omitempty"` // run the checks, and change nothing
	Undo   bool   `json:"undo,omitempty"`    // the disk accepts copies again
}

// DrainDisk starts moving all copies off a disk, and returns without waiting. Only a dry run reports moves.
func (c *Client) DrainDisk(ctx context.Context, q DiskDrainRequest) (MoveReport, error) {
	return post[MoveReport](ctx, c, "/v1/drain-disk", q)
}

// HealRequest is the body of POST /v1/heals.
type HealRequest struct {
	Servers    []string `json:"servers,omitempty"`     // the servers to replace; empty means all that are away
	AllVolumes bool     `json:"all_volumes,omitempty"` // also heal the volumes that have heal_after off
	DryRun     bool     `json:"dry_run,omitempty"`     // run the checks and change nothing
}

// HealReport is the response to a HealRequest.
type HealReport struct {
	Servers []string `json:"servers"`          // the servers that are being replaced
	Silent  []string `json:"silent,omitempty"` // connected servers that did not accept the command
	// Moves holds the plan of a dry run.
	Moves []CopyMove `json:"moves,omitempty"`
}

// Heal starts replacing absent servers immediately, even after a mass outage. It returns without waiting for the new
// copies.
func (c *Client) Heal(ctx context.Context, q HealRequest) (HealReport, error) {
	return Reported(post[HealReport](ctx, c, "/v1/heals", q))
}

// LevelRequest is the body of POST /v1/level.
type LevelRequest struct {
	DryRun bool `json:"dry_run,omitempty"` // run the checks, and change nothing
}

// Level starts moving copies from the fullest disks to the emptiest, and returns without waiting.
func (c *Client) Level(ctx context.Context, q LevelRequest) (MoveReport, error) {
	return post[MoveReport](ctx, c, "/v1/level", q)
}
