package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
)

// A snapshot names a past state of a volume, which can be read while the volume is in
// use. A server that still has the records (writes) after a snapshot can also show the volume as of any of those
// records.

// Snapshot describes a snapshot, or a point in time between two snapshots. The Name of such a point is its sequence
// number.
type Snapshot struct {
	Name      string    `json:"name"`       // the snapshot's name, or the sequence number of a point in time
	Seq       uint64    `json:"seq"`        // the sequence number of the last record that the snapshot includes
	Time      time.Time `json:"time"`       // the moment that it shows
	SizeBytes int64     `json:"size_bytes"` // the volume's size at that time
	// LeftSeconds is the minimum remaining retention; 0 means until removed. For a held snapshot the countdown stops
	// at 1, and the snapshot expires once it is released.
	LeftSeconds int64 `json:"left_seconds,omitempty"`
	// Schedule is the rule of the volume's snapshot schedule that will eventually remove this snapshot, such as
	// "hourly:24", or "".
	Schedule string `json:"schedule,omitempty"`
	// Servers lists the servers that answered and have the snapshot's content. It may be empty.
	Servers []string `json:"servers"`
	// Lost is set if every server with a copy answered, and none has the snapshot's content. The snapshot stays listed
	// until it is removed.
	Lost bool `json:"lost,omitempty"`
	// Automatic is set if the snapshot was taken for the volume's history, not by an operator.
	Automatic bool `json:"automatic,omitempty"`
	// Held is set if the snapshot does not expire, and must be released before it can be removed.
	Held bool `json:"held,omitempty"`
	// AdminHeld is set if an admin has set the hold. No operator can then release the snapshot, or remove it or its volume.
	AdminHeld bool `json:"admin_held,omitempty"`
	// Followed is set if the volume is a standby, and this snapshot mirrors a snapshot of its source volume. The
	// snapshot can be held, released or removed only on the source.
	Followed bool `json:"followed,omitempty"`
	// UsedBytes is the size of the old contents that were saved between this snapshot and the next, on the server where
	// that size is largest. Older snapshots may need those contents too.
	UsedBytes int64 `json:"used_bytes,omitempty"`
	// BackTo is set on the snapshot at which a running rollback started. It is the sequence number to which the volume
	// is being rolled back, and 0 once the rollback has finished.
	BackTo uint64 `json:"back_to,omitempty"`
}

// absent reports whether b is listed although no responding server has its content.
func (b *Snapshot) absent() bool { return b.Servers != nil && len(b.Servers) == 0 }

// ValidSnapshot reports whether s is a valid snapshot name: a valid volume name that starts with a letter, so
// that it cannot be mistaken for a number or a time.
func ValidSnapshot(s string) bool {
	return ValidName(s) && (s[0] < '0' || s[0] > '9')
}

// SnapshotRequest takes, removes, holds or releases a snapshot.
type SnapshotRequest struct {
	Name string `json:"name"` // required: the snapshot's name
	// KeepSeconds is the retention; 0 means until removed.
	KeepSeconds int64 `json:"keep_seconds,omitempty"`
	Remove      bool  `json:"remove,omitempty"` // remove the snapshot instead of taking it
	// AsPlatform lets Remove delete a snapshot of Kubernetes or Proxmox, which is always held. No other held snapshot is
	// ever removed.
	AsPlatform bool `json:"as_platform,omitempty"`
	// UnlessHeld is ignored. Servers of 0.7.0 send it.
	UnlessHeld bool `json:"unless_held,omitempty"`
	// Hold protects the snapshot from expiring; see Snapshot.Held. If Existing is set, no snapshot is taken: the
	// existing snapshot Name is held, or released if Hold is false.
	Hold     bool `json:"hold,omitempty"`
	Existing bool `json:"existing,omitempty"`
	// Seq, unless it is 0, is the Snapshot.Seq that a dry run has shown. A removal or a change of the hold is refused if
	// Name means another snapshot by now.
	Seq uint64 `json:"seq,omitempty"`
	// DryRun runs the checks and changes nothing.
	DryRun bool `json:"dry_run,omitempty"`
}

// Check returns a refusal if q has fields that contradict each other.
func (q *SnapshotRequest) Check() error {
	if q.Remove && (q.Hold || q.Existing) || (q.Remove || q.Existing) && q.KeepSeconds != 0 || q.AsPlatform && !q.Remove {
		return &CommandError{Text: "a request takes a snapshot, removes it or changes its hold, but only one of these", Code: CodeBadRequest, Cause: CauseInvalid}
	}
	return nil
}

// SnapshotReport is the response to a SnapshotRequest.
type SnapshotReport struct {
	Volume   string   `json:"volume"`   // the volume's name
	Snapshot Snapshot `json:"bookmark"` // the snapshot that the request was about
}

// Snapshot takes or removes a snapshot. The snapshot has the same sequence number on all servers, and clients may keep
// writing.
func (c *Client) Snapshot(ctx context.Context, volume string, q SnapshotRequest) (SnapshotReport, error) {
	if err := q.Check(); err != nil {
		return SnapshotReport{}, err
	}
	method, want := http.MethodPut, SnapshotResource{KeepSeconds: q.KeepSeconds}
	if q.Hold || q.Existing {
		want.Held = &q.Hold
	}
	if q.Remove {
		method = http.MethodDelete
	} else if q.Existing {
		method = http.MethodPatch
	}
	query := ChangeFlags{DryRun: q.DryRun, AsPlatform: q.AsPlatform}.query()
	if q.Seq != 0 {
		query = "?seq=" + strconv.FormatUint(q.Seq, 10) + strings.Replace(query, "?", "&", 1)
	}
	r, err := send[struct {
		Snapshot
		Volume string `json:"volume"`
	}](ctx, c, method, snapshotPath(volume, q.Name)+query, want)
	return SnapshotReport{r.Volume, r.Snapshot}, err
}

// VolumeSnapshots is the answer to GET /v1/volumes/{name}/bookmarks.
type VolumeSnapshots struct {
	Volume    string     `json:"volume"`    // the volume's name
	Snapshots []Snapshot `json:"bookmarks"` // the oldest first
	// Missing and Damaged are set only between servers. They list the named snapshots whose content a server
	// lacks, or cannot read in full.
	Missing []Snapshot `json:"missing,omitempty"`
	Damaged []Snapshot `json:"damaged,omitempty"`
	// Closed, Complete and Reached are set only between servers too. Closed maps each server that cannot read its copy to
	// the reason. Complete is set if a master with a lease has contributed. Reached is the record number that at= means,
	// or 0 if no server knows it.
	Closed   map[string]string `json:"closed,omitempty"`
	Complete bool              `json:"complete,omitempty"`
	Reached  uint64            `json:"reached,omitempty"`
	// Silent maps each of the volume's servers that did not answer, or cannot read its copy, to the reason.
	Silent map[string]string `json:"silent,omitempty"`
	// Stale is set if the list may be outdated, because the servers in Silent may have taken or removed snapshots
	// without the server that made the list.
	Stale bool `json:"stale,omitempty"`
	// Moment is the point in time that the query parameter at= requested, such as at=-15m, or the latest earlier point
	// that is available. It is nil if that point is a snapshot.
	Moment *Snapshot `json:"moment,omitempty"`
	// Disorder explains why the requested time cannot be mapped to a record: the records around it were dated by a
	// wrong clock. It is "" otherwise.
	Disorder string `json:"disorder,omitempty"`
	// Unfinished is set if the volume was being rolled back or populated at the requested time. Moment is then the
	// state before that work began.
	Unfinished *Unfinished `json:"unfinished,omitempty"`
	// History is how far back each server's history reaches, if history is enabled.
	History map[string]HistoryStatus `json:"history,omitempty"`
	// RoomBytes is, by server, the space that is left for the old contents that snapshots need.
	RoomBytes map[string]int64 `json:"room_bytes,omitempty"`
	// Differing lists the servers, fewer than half, whose image a verify found to differ from the master's. A
	// snapshot's Servers omits them if another server has the snapshot.
	Differing []string `json:"differing,omitempty"`
	// Clients lists, per server, the clients that have the live volume open, even read-only.
	Clients map[string][]string `json:"clients,omitempty"`
	// Left lists, per server, the clients that just lost their connection without detaching, and may
	// reconnect.
	Left map[string][]string `json:"left,omitempty"`
	// UpSeconds is how long each server has had the volume open.
	UpSeconds map[string]float64 `json:"up_seconds,omitempty"`
}

// CheckCurrent returns an error if the list is Stale, and so does not show that a snapshot is absent.
func (l *VolumeSnapshots) CheckCurrent() error {
	if !l.Stale {
		return nil
	}
	return fmt.Errorf("the server cannot know all snapshots of %s: it reaches no master that serves the volume, and not every copy can be read", l.Volume)
}

// Unfinished describes a range of sequence numbers at which a volume's content is not consistent, because a rollback or
// a command that populates the volume was running.
type Unfinished struct {
	After    uint64 `json:"after"`    // the last sequence number before the range
	Through  uint64 `json:"through"`  // the requested sequence number; the range may extend further
	Activity string `json:"activity"` // what was running, worded to follow "the volume was"
}

// SnapshotStatus describes the named snapshots that a server lacks.
type SnapshotStatus struct {
	Missing int      `json:"missing"`        // how many snapshots the server lacks, including lost and damaged ones
	Lost    []string `json:"lost,omitempty"` // the names of the snapshots that no server has
	// Fetching names the snapshot that this server is fetching from the server Source. The transfer has reached byte
	// DoneBytes of TotalBytes.
	Fetching   string `json:"fetching,omitempty"`
	Source     string `json:"source,omitempty"`
	DoneBytes  int64  `json:"done_bytes,omitempty"`
	TotalBytes int64  `json:"total_bytes,omitempty"`
}

// HistoryStatus is how far back a server's automatic history reaches.
type HistoryStatus struct {
	WantedSeconds int64 `json:"wanted_seconds"` // how far back the volume's option history asks it to reach
	// Since is the time of the oldest automatic snapshot. Every moment after ExactSince is available. Either
	// may be zero if the disk is full.
	Since      time.Time `json:"since,omitzero"`
	ExactSince time.Time `json:"exact_since,omitzero"`
}

// Snapshots returns a volume's snapshots from all its servers.
func (c *Client) Snapshots(ctx context.Context, volume string) (VolumeSnapshots, error) {
	return get[VolumeSnapshots](ctx, c, volumePath(volume, "bookmarks"))
}

// Moment is a point in a volume's history: the sequence number Seq, or the time Time if Seq is 0.
type Moment struct {
	Seq  uint64
	Time time.Time
}

// ParseMoment parses a record number, a time as ParseTimeOn does, or a relative time such as -15m.
func ParseMoment(at string, now time.Time) (Moment, error) {
	if seq, err := strconv.ParseUint(at, 10, 64); err == nil && seq > 0 {
		return Moment{Seq: seq}, nil
	}
	if ago, isAgo := strings.CutPrefix(at, "-"); isAgo {
		if d, ok := parse.Duration(ago); ok && d >= 0 {
			return Moment{Time: now.Add(-d)}, nil
		}
	}
	if t, err := ParseTimeOn(at, now); err == nil || errors.Is(err, ErrUnclearTime) {
		return Moment{Time: t}, err
	}
	return Moment{}, fmt.Errorf("%q: want the name of a snapshot, a number, a time such as 15:04 or 2026-01-31T15:04, or how long ago, such as -15m", at)
}

// Before reports whether a record with this number and time is at or before the moment.
func (m Moment) Before(seq uint64, t time.Time) bool {
	if m.Seq != 0 {
		return seq <= m.Seq
	}
	return !t.After(m.Time)
}

// String formats the moment so that ParseMoment reads it the same on any host.
func (m Moment) String() string {
	if m.Seq != 0 {
		return strconv.FormatUint(m.Seq, 10)
	}
	return m.Time.UTC().Format(time.RFC3339Nano)
}

// ErrNoSnapshot means that a VolumeSnapshots lacks the snapshot. If the list is Stale, the volume may have it.
var ErrNoSnapshot = errors.New("no snapshot")

// Find returns the snapshot named at or, if at is a Moment, the newest snapshot at or before it.
func (l *VolumeSnapshots) Find(at string, now time.Time) (Snapshot, error) {
	if ValidSnapshot(at) {
		for _, b := range slices.Concat(l.Snapshots, l.Missing) {
			switch {
			case b.Name != at:
			case b.Lost:
				return Snapshot{}, fmt.Errorf("snapshot %s of %s is lost: no copy has its content", at, l.Volume)
			case b.absent():
				return Snapshot{}, fmt.Errorf("no server that answers has the content of snapshot %s of %s: start the others", at, l.Volume)
			default:
				return b, nil
			}
		}
		return Snapshot{}, fmt.Errorf("volume %s has %w %q; those that it has: %s", l.Volume, ErrNoSnapshot, at, l.names())
	}
	m, err := ParseMoment(at, now)
	if err != nil {
		return Snapshot{}, err
	}
	for _, b := range slices.Backward(l.Snapshots) {
		if m.Before(b.Seq, b.Time) && !b.absent() {
			return b, nil
		}
	}
	if m.Seq == 0 {
		at = FormatTime(m.Time)
	}
	return Snapshot{}, fmt.Errorf("volume %s has %w of %s or earlier; those that it has: %s", l.Volume, ErrNoSnapshot, at, l.names())
}

func (l *VolumeSnapshots) names() string {
	var names []string
	for _, b := range l.Snapshots {
		names = append(names, b.Name)
	}
	return cmp.Or(strings.Join(names, ", "), "none")
}

// RollbackRequest is the body of POST /v1/volumes/{name}/rollbacks.
type RollbackRequest struct {
	To     string `json:"to"`      // required: the name of a snapshot, or a Moment
	DryRun bool   `json:"dry_run"` // run the checks, and change nothing
	// AcceptLoss writes zeroes in place of old content that no server can read.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	// IgnoreSpace skips the check for space, and Disconnect the check for attached clients.
	IgnoreSpace bool `json:"ignore_space,omitempty"`
	Disconnect  bool `json:"disconnect,omitempty"`
	// ToSeq, unless it is 0, is the RollbackReport.To.Seq of a dry run. The rollback is refused if To means another
	// state by now, as after a snapshot's name was reused.
	ToSeq uint64 `json:"to_seq,omitempty"`
}

// CheckShown returns a refusal unless b is the state that a dry run has shown for the name or moment at. seq is the
// sequence number of that state, or 0 if any state will do.
func (b *Snapshot) CheckShown(at string, seq uint64) error {
	if seq == 0 || seq == b.Seq {
		return nil
	}
	return &CommandError{Text: at + " no longer means the moment that was shown; nothing was changed", Code: CodeRefused, Cause: CauseState}
}

// RollbackReport is the response to a RollbackRequest.
type RollbackReport struct {
	Volume string   `json:"volume"`         // the volume's name
	UUID   string   `json:"uuid,omitempty"` // of the volume
	To     Snapshot `json:"to"`             // the snapshot or moment to which the volume returns
	// Extents, Bytes and Records measure the changes since the state To. They are upper bounds, because a rewritten
	// extent may hold the same data.
	Extents int    `json:"extents"`
	Bytes   int64  `json:"bytes"`
	Records uint64 `json:"records"`
	// Attached are the clients that have the volume open, or may write to it.
	Attached []string `json:"attached,omitempty"`
	// Short maps the servers that may lack space for the undo data to the bytes they have available.
	// Compressible data needs less than Bytes.
	Short map[string]int64 `json:"short,omitempty"`
	// LostBytes counts the old content that no server can read. Lost lists its first 64 extents, ascending.
	LostBytes int64             `json:"lost_bytes,omitempty"`
	Lost      []DifferentExtent `json:"lost,omitempty"`
	// Undo is the snapshot taken before the rollback; rolling back to it undoes the rollback. It is "" after
	// a dry run.
	Undo string `json:"undo,omitempty"`
	// Done is set if the rollback has finished. Otherwise it continues in the background, and clients cannot
	// attach until it ends.
	Done bool `json:"done"`
}

// Rollback restores a volume to its content at a snapshot. The master does the work, and resumes it after a
// crash.
func (c *Client) Rollback(ctx context.Context, volume string, q RollbackRequest) (RollbackReport, error) {
	job, err := command[VolumeJob](ctx, c, volume, "rollbacks?wait", q)
	return Reported(orZero(job.Rollback), err)
}
