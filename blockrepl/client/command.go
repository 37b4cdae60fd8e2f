package client

import (
	"cmp"
	"context"
	"net/http"
	"strconv"
)

// Each volume command has a request, a report and a method of Client. After an error, OutcomeOf says
// whether the command may have taken effect.

// PromoteRequest is the body of POST /v1/volumes/{name}/promotions, sent to the server that is to become master.
type PromoteRequest struct {
	DryRun        bool `json:"dry_run"`         // run the checks, and change nothing
	OldMasterDead bool `json:"old_master_dead"` // the operator asserts that the old master is dead
	AcceptLoss    bool `json:"accept_loss"`     // continue although completed writes may be missing
	// AcceptDamage promotes a server whose image a verify has found to differ.
	AcceptDamage bool `json:"accept_damage,omitempty"`
	// Automatic marks a promotion that a program chose. After any other promotion, a master that normally follows the
	// volume's writer stays on the promoted server until the writer moves.
	Automatic bool `json:"-"`
}

// AutomaticParameter is the query parameter for PromoteRequest.Automatic.
const AutomaticParameter = "automatic"

// PromoteReport is the response to a PromoteRequest or a ResolveRequest. --dry-run prints it.
type PromoteReport struct {
	Volume    string          `json:"volume"`      // the volume's name
	Candidate string          `json:"candidate"`   // the server that is to become master
	Graceful  bool            `json:"graceful"`    // the old master answers and steps down itself
	Already   bool            `json:"already"`     // the candidate is already the master; nothing changes
	Allowed   bool            `json:"allowed"`     // the promotion was made, or would be; false means that it is refused
	Split     bool            `json:"split_brain"` // refused until the split brain is resolved
	Needs     string          `json:"needs"`       // the flag that would override the refusal, or ""
	Reason    string          `json:"reason"`      // explains the verdict, for people
	Servers   []PromoteServer `json:"servers"`     // what the candidate knows about each server
	// MissingFirst..MissingLast are the records that could be lost, as far as the responding servers know; 0
	// if none can be missing. MissingBytes estimates their size, and is 0 if unknown. All writes at risk,
	// including those unknown to these servers, happened in the last MissingSeconds, which may be UnknownSeconds.
	MissingFirst   uint64  `json:"missing_first"`
	MissingLast    uint64  `json:"missing_last"`
	MissingBytes   int64   `json:"missing_bytes"`
	MissingSeconds float64 `json:"missing_seconds"`
	Epoch          string  `json:"epoch"` // the epoch in which the candidate is master; "" if there is none, as in a dry run on another server
	// InSync is the in-sync set of the new epoch (the current set if Already), and is empty if Epoch is.
	// Warning names the servers outside it, which must not be promoted now. It also reports any verify
	// finding in the candidate's image, even in a dry run.
	InSync  []string `json:"in_sync"`
	Warning string   `json:"warning"`
	// Cause classifies the refusal, unless Allowed is set.
	Cause Cause `json:"cause,omitempty"`
}

// UnknownSeconds is the value of PromoteReport.MissingSeconds if writes of any age may be missing. It is a
// century, so that a script which accepts a loss below some limit does not accept this one.
const UnknownSeconds = 100 * 365 * 24 * 60 * 60

// MissesAnyAge reports whether the server cannot tell how old the writes at risk are.
func (r PromoteReport) MissesAnyAge() bool { return r.MissingSeconds >= UnknownSeconds }

// PromoteServer is one line of the report.
type PromoteServer struct {
	Server  string `json:"server"`  // the server's id
	Answers bool   `json:"answers"` // the server answers the candidate
	Role    string `json:"role"`    // master, slave, candidate or failed; "" if it does not answer
	Last    uint64 `json:"last"`    // the sequence number of the last record
	Epoch   string `json:"epoch"`   // the master's term, as this server has reported it
	InSync  bool   `json:"in_sync"` // in the newest roster known to a responding server
}

// Promote makes the server the volume's master. A refusal that a flag can override is not an error: Allowed
// is false and Needs names the flag.
func (c *Client) Promote(ctx context.Context, volume string, q PromoteRequest) (PromoteReport, error) {
	return Reported(command[PromoteReport](ctx, c, volume, "promotions"+flags(map[string]bool{AutomaticParameter: q.Automatic}), q))
}

// ForgetRequest is the body of POST /v1/volumes/{name}/forget, handled by the master.
type ForgetRequest struct {
	Server     string `json:"server"`                // required: the server to exclude, or to take back
	NoMajority bool   `json:"no_majority,omitempty"` // proceed even without a majority of the members
	// Undo returns the server to the in-sync set as soon as it has caught up, without the usual trial period
	// (probation).
	Undo   bool `json:"undo,omitempty"`
	DryRun bool `json:"dry_run,omitempty"` // run the checks and change nothing
}

// ForgetReport is the response to a successful ForgetRequest. Warning names the server that must not be
// promoted now, and notes if it was the last other in-sync copy. InSync is empty if reading it timed out.
// Waits explains why writes are still blocked, for example by another missing server, or is "".
type ForgetReport struct {
	Volume  string   `json:"volume"`  // the volume's name
	InSync  []string `json:"in_sync"` // the servers that are in sync now; empty if reading them timed out
	Waits   string   `json:"waits"`   // why writes are still blocked, or ""
	Warning string   `json:"warning"` // names the server that must not be promoted now
}

// Forget takes a server out of the in-sync set, so that no write waits for it.
func (c *Client) Forget(ctx context.Context, volume string, q ForgetRequest) (ForgetReport, error) {
	return command[ForgetReport](ctx, c, volume, "forget", q)
}

// ResolveRequest is the body of POST /v1/volumes/{name}/resolve, handled by the server whose side is kept.
type ResolveRequest struct {
	Keep string `json:"keep"` // required: the server whose side is kept
	// AcceptLoss accepts the loss of the other side's snapshots, and of writes that only absent servers of the kept side may have.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	// Disconnect proceeds even if clients are attached to the discarded side.
	Disconnect bool `json:"disconnect,omitempty"`
	DryRun     bool `json:"dry_run,omitempty"` // run the checks and change nothing
}

// Resolve ends a split brain. The side of q.Keep survives; the others quarantine their diverged records.
func (c *Client) Resolve(ctx context.Context, volume string, q ResolveRequest) (PromoteReport, error) {
	return command[PromoteReport](ctx, c, volume, "resolve", q)
}

// ResizeRequest enlarges a volume.
type ResizeRequest struct {
	SizeBytes   int64 `json:"size_bytes"`             // the new size; a volume cannot shrink
	DryRun      bool  `json:"dry_run,omitempty"`      // run the checks, and change nothing
	IgnoreSpace bool  `json:"ignore_space,omitempty"` // proceed even if a server lacks the disk space for the full size
	NoMajority  bool  `json:"no_majority,omitempty"`  // proceed even if a server is unreachable
}

// SetRequest changes a volume's options. Zero fields leave their option unchanged.
type SetRequest struct {
	OnDegraded string `json:"on_degraded,omitempty"` // suspend, continue, majority
	KeepBytes  int64  `json:"keep_bytes,omitempty"`  // the limit on the records kept for absent servers
	// HistorySeconds is how long every past moment stays available. 0 disables history; nil leaves it
	// unchanged.
	HistorySeconds *int64 `json:"history_seconds,omitempty"`
	// Label says what the volume is for, and Origin is a note by which the program that created the volume recognizes
	// its own request. nil leaves the value unchanged; a pointer to "" removes it.
	Label  *string `json:"label,omitempty"`
	Origin *string `json:"origin,omitempty"`
	// Claim sets the note from which an orchestrator's driver, such as the CSI driver, rebuilds its objects for the
	// volume. nil leaves it unchanged; a pointer to "" removes it.
	Claim *string `json:"claim,omitempty"`
	// The next three fields set when an absent member is replaced, and which servers may get a copy; see Placement. nil
	// leaves an option unchanged; a pointer to 0, an empty list or "" turns it off.
	HealAfterSeconds *int64    `json:"heal_after_seconds,omitempty"` // how long a member may be away before it is replaced; 0 turns that off
	Tags             *[]string `json:"tags,omitzero"`                // the tags that a server or disk needs to get a copy; an empty list allows all
	Apart            *string   `json:"apart,omitempty"`              // a key of the servers' location, such as zone, in which all members must differ; "" turns that off
	// The next four fields set the interval of scrubs, the snapshot schedule and the two rate limits; see Settings. nil
	// leaves an option unchanged; a pointer to 0 or "" turns it off.
	ScrubEverySeconds *int64  `json:"scrub_every_seconds,omitempty"` // the interval of scrubs; 0 turns them off
	Snapshots         *string `json:"bookmarks,omitempty"`           // the schedule of automatic snapshots; "" turns it off
	IOPS              *int64  `json:"iops,omitempty"`                // the limit on requests per second; 0 removes it
	BandwidthBytes    *int64  `json:"bandwidth_bytes,omitempty"`     // the limit on bytes per second; 0 removes it
	// Follow is "master", "copy" or "off"; see Settings.Follow. Setting any value also unpins a master that an earlier
	// Promote has chosen.
	Follow string `json:"follow,omitempty"`
	// Backup, if it points to false, leaves the volume out of the archive.
	Backup *bool `json:"backup,omitempty"`
	// Group names the volumes that are snapshotted together. A pointer to "" takes the volume out of its group.
	Group *string `json:"group,omitempty"`
	// AcceptLoss allows a shorter history or schedule that deletes something.
	AcceptLoss bool `json:"-"`
	// DryRun runs the checks, and reports the options as they would be.
	DryRun bool `json:"dry_run,omitempty"`
}

// Settings holds the options of a volume's periodic work, and the limits of its clients.
type Settings struct {
	// ScrubEverySeconds is the interval in which each copy reads and checks all its data once; 0 is off. The default is
	// 30 days.
	ScrubEverySeconds int64 `json:"scrub_every_seconds"`
	// Snapshots is the schedule of snapshots, such as "hourly:24,daily:7"; "" is off.
	Snapshots string `json:"bookmarks,omitempty"`
	// IOPS and BandwidthBytes limit the requests and the bytes per second of all clients together; 0 is off. The
	// lowest limits are 10 and 1 MiB.
	IOPS           int64 `json:"iops,omitempty"`
	BandwidthBytes int64 `json:"bandwidth_bytes,omitempty"`
	// Follow is "master" if the master moves to the server of the only writer, and "copy" if a copy does too; "" is off.
	Follow string `json:"follow,omitempty"`
	// NoBackup is set if the volume is left out of the archive.
	NoBackup bool `json:"no_backup,omitempty"`
	// Group names the volumes that are snapshotted together, or is "".
	Group string `json:"group,omitempty"`
}

// SetReport holds a volume's options after a SetRequest. If reading them back timed out, the options that the request
// did not change are zero.
type SetReport struct {
	Volume     string `json:"volume"`          // the volume's name
	OnDegraded string `json:"on_degraded"`     // the policy for a copy that falls silent: suspend, continue or majority
	KeepBytes  int64  `json:"keep_bytes"`      // the limit on the records kept for absent servers
	Label      string `json:"label,omitempty"` // says what the volume is for
	// HistorySeconds is set if history is enabled or was just changed.
	HistorySeconds *int64     `json:"history_seconds,omitempty"`
	Placement      *Placement `json:"placement,omitempty"` // nil if none of its options is set
	Settings       *Settings  `json:"settings,omitempty"`  // nil if all have their defaults
	// Loss names the history and the snapshots that the change deletes, or is "".
	Loss string `json:"loss,omitempty"`
	// Copies is the number of synchronous copies, if the request has set it. Members then describes each change of a
	// member, for people. New copies are filled after the answer.
	Copies  int64    `json:"copies,omitempty"`
	Members []string `json:"member_changes,omitempty"`
}

// Set changes the options of a volume that exists. See LossOf for the refusal that AcceptLoss lifts.
func (c *Client) Set(ctx context.Context, volume string, q SetRequest) (SetReport, error) {
	f := ChangeFlags{DryRun: q.DryRun, AcceptLoss: q.AcceptLoss}
	q.DryRun = false
	r, err := c.changeVolume(ctx, http.MethodPatch, volume, q, f)
	return r.Options(), err
}

// MemberRequest is the body of POST /v1/volumes/{name}/member, handled by the master. It adds a server,
// changes its role or removes it.
type MemberRequest struct {
	Server string `json:"server"`  // required: the server to add, change or remove
	Role   string `json:"role"`    // the server's new part: one of the Role constants; "" removes it
	DryRun bool   `json:"dry_run"` // run the checks, and change nothing
	// Yes proceeds even if the master is then left with the only full copy.
	Yes bool `json:"yes,omitempty"`
	// AcceptDamage proceeds even if the change may spread the damage that a verify found, or remove an intact copy.
	AcceptDamage bool `json:"accept_damage,omitempty"`
	// AcceptLoss proceeds even if the server may have the last content of a named snapshot.
	AcceptLoss bool `json:"accept_loss,omitempty"`
}

// The roles of a volume's members.
const (
	RoleCopy    = "copy"    // a full copy; while it is in sync, writes wait for it
	RoleWitness = "witness" // votes and holds no data
	RoleAsync   = "async"   // a copy that does not vote and that writes do not wait for
)

// MemberReport holds the outcome of a MemberRequest and the volume's members.
type MemberReport struct {
	Volume string         `json:"volume"` // the volume's name
	Done   bool           `json:"done"`   // false: it was a dry run
	Note   string         `json:"note"`   // what the change means, with any warnings, for people
	Roster []MemberStatus `json:"roster"` // as it would be, after a dry run; empty if reading it timed out
	// Needs has, after a dry run, the flags without which the command itself would be refused: "--yes",
	// "--accept-loss", or both with a space between them.
	Needs string `json:"needs,omitempty"`
}

// Member adds a server to a volume in use, changes its role, or removes it.
func (c *Client) Member(ctx context.Context, volume string, q MemberRequest) (MemberReport, error) {
	return command[MemberReport](ctx, c, volume, "member", q)
}

// ResizeReport is the response to a ResizeRequest. Warning lists the checks that the request overrode, if any.
type ResizeReport struct {
	Volume    string `json:"volume"`     // the volume's name
	SizeBytes int64  `json:"size_bytes"` // the volume's size
	Warning   string `json:"warning"`    // the checks that the request has overridden, or ""
	// State is StateDegraded if a copy is absent, which Warning then names, and otherwise "".
	State VolumeState `json:"state,omitempty"`
	// Overpromised names a disk that is heavily overcommitted, or is "".
	Overpromised string `json:"overpromised,omitempty"`
}

// Resize changes a volume's size on all its servers. A server that is down applies the change when it returns.
func (c *Client) Resize(ctx context.Context, volume string, q ResizeRequest) (ResizeReport, error) {
	f := ChangeFlags{DryRun: q.DryRun, IgnoreSpace: q.IgnoreSpace, NoMajority: q.NoMajority}
	r, err := c.changeVolume(ctx, http.MethodPatch, volume, VolumeResource{SizeBytes: &q.SizeBytes}, f)
	return *cmp.Or(r.Resized, &ResizeReport{Volume: r.Name, SizeBytes: orZero(r.SizeBytes)}), err
}

// ReconnectPath is where a server accepts a ReconnectRequest.
const ReconnectPath = "/v1/reconnect"

// ReconnectRequest is the body of POST /v1/reconnect.
type ReconnectRequest struct {
	Volume string `json:"volume"` // required: the volume's name
	// SizeBytes, unless it is 0, spares the connections that have this size already. It is sent in the query.
	SizeBytes int64 `json:"-"`
	// QEMU also closes the connection of each QEMU that may write. One without reconnect-delay then gets I/O errors.
	QEMU bool `json:"qemu,omitempty"`
}

// ReconnectReport is the response to a ReconnectRequest.
type ReconnectReport struct {
	Connections int `json:"connections"` // how many connections were closed
}

// Reconnect closes the connections of the server's own clients that opened the volume with ExportName.Reconnects. Those
// clients then reconnect and see the volume's new size, which NBD cannot announce in any other way.
func (c *Client) Reconnect(ctx context.Context, q ReconnectRequest) (ReconnectReport, error) {
	path := ReconnectPath
	if q.SizeBytes != 0 {
		path += "?size_bytes=" + strconv.FormatInt(q.SizeBytes, 10)
	}
	return post[ReconnectReport](ctx, c, path, q)
}

// InitRequest is the body of POST /v1/volumes/{name}/init, sent to the server that provides the initial
// content.
type InitRequest struct {
	Content string `json:"content"` // required: what the volume starts with: one of the Init constants
	From    string `json:"from"`    // with InitCopy: a path on the server's host
	// Raw accepts content that looks like a compressed file or a format such as qcow2.
	Raw    bool `json:"raw,omitempty"`
	DryRun bool `json:"dry_run,omitempty"` // run the checks and change nothing
	// IgnoreSpace continues to copy even if a server lacks the space for the data.
	IgnoreSpace bool `json:"ignore_space,omitempty"`
}

// The initial content of a volume.
const (
	InitKeep = "keep" // the image's current content
	InitZero = "zero" // zeroes
	InitCopy = "copy" // a copy of a file or device
)

// InitReport is the response to an InitRequest.
type InitReport struct {
	Volume    string `json:"volume"`            // the volume's name
	Content   string `json:"content"`           // the kind of initial content, as in the request
	SizeBytes int64  `json:"size_bytes"`        // the volume's size
	Existed   bool   `json:"existed,omitempty"` // the volume existed and was empty; every in-sync server now has the content
}

// Init creates a volume with the requested content.
func (c *Client) Init(ctx context.Context, volume string, q InitRequest) (InitReport, error) {
	return command[InitReport](ctx, c, volume, "init", q)
}

// VerifyRequest is the body of POST /v1/volumes/{name}/verify. All copies check their blocks against their checksums
// and compare them. They repair whatever a checksum or a majority shows to be wrong.
type VerifyRequest struct {
	// Repair also overwrites the differing blocks on which no majority of the copies agrees. It uses the blocks of the
	// server From or, on the slave of a volume with only two copies, those of the master.
	Repair bool `json:"repair"`
	// From names the server whose copy wins where the copies have no majority. It needs Repair.
	From string `json:"from,omitempty"`
	// Accept names a server whose image was changed on purpose. Its changed blocks are written to the volume instead of
	// being repaired.
	Accept string `json:"accept,omitempty"`
	DryRun bool   `json:"dry_run,omitempty"` // run the checks and change nothing
}

// VerifyReport is the answer to a VerifyRequest.
type VerifyReport struct {
	Volume         string `json:"volume"`           // the volume's name
	Server         string `json:"server,omitempty"` // the server that ran the verify
	Source         string `json:"source"`           // the master
	ComparedBytes  int64  `json:"compared_bytes"`   // how much of the volume was checked
	DifferentBytes int64  `json:"different_bytes"`  // how much was damaged, or differed between the copies
	Repaired       bool   `json:"repaired"`         // all differing blocks were corrected
	// Different lists the first 64 differing extents in ascending order, of all copies.
	Different     []DifferentExtent `json:"different"`
	RepairedBytes int64             `json:"repaired_bytes,omitempty"` // how much was corrected
	// Left describes the differences that remain, or is nil. Reason explains them, and Next is the advice.
	Left   *VerifyFinding `json:"left,omitempty"`
	Reason string         `json:"reason,omitempty"`
	Next   string         `json:"next,omitempty"`
	// Copies holds the result of each copy.
	Copies []VerifiedCopy `json:"copies,omitempty"`
	Others []VerifyReport `json:"others,omitempty"` // not filled by this release; see Copies
	// AcceptedBytes counts the changed bytes that were written to the volume because of VerifyRequest.Accept.
	AcceptedBytes int64 `json:"accepted_bytes,omitempty"`
}

// DifferentExtent is a range of bytes of the volume.
type DifferentExtent struct {
	Offset int64 `json:"offset"` // the first byte of the range
	Length int64 `json:"length"` // the length in bytes
}

// Verify checks, compares and repairs all copies of a volume. Each reads all its data.
func (c *Client) Verify(ctx context.Context, volume string, q VerifyRequest) (VerifyReport, error) {
	return command[VerifyReport](ctx, c, volume, "verify", q)
}

// DropRequest is the body of POST /v1/volumes/{name}/drop, sent to the server that has the quarantine.
type DropRequest struct {
	Quarantine string `json:"quarantine"` // required: the quarantine's id, as the status lists it
}

// DropReport is the response to a DropRequest.
type DropReport struct {
	Volume     string `json:"volume"`     // the volume's name
	Quarantine string `json:"quarantine"` // the quarantine's id, as the status lists it
}

// DropQuarantine permanently deletes a quarantine: diverged records that a server has set aside, as after a split
// brain.
func (c *Client) DropQuarantine(ctx context.Context, volume string, q DropRequest) (DropReport, error) {
	return command[DropReport](ctx, c, volume, "drop", q)
}
