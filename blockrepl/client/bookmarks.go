package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A snapshot names a past state of a volume, which can be read while the volume is in use. Servers that still
// have the records after a snapshot can also show every moment that they cover.

// Bookmark describes a snapshot, or a moment between two, whose name is then its number.
type Bookmark struct {
	Name      string    `json:"name"`
	Seq       uint64    `json:"seq"` // the number of the last record before it
	Time      time.Time `json:"time"`
	SizeBytes int64     `json:"size_bytes"` // the volume's size at that time
	// LeftSeconds is the minimum remaining retention; 0 means until removed. The snapshot is dropped earlier
	// if the disk has no space for old contents. That of a held one stops at 1, and it goes once it is released.
	LeftSeconds int64 `json:"left_seconds,omitempty"`
	// Schedule is the part of the volume's schedule that removes the snapshot in its turn, such as "hourly:24", or "".
	Schedule string `json:"schedule,omitempty"`
	// Servers lists the servers that answered and have its content. It may be empty.
	Servers []string `json:"servers"`
	// Lost is set if every copy answered, and none has its content. It stays listed until it is removed.
	Lost bool `json:"lost,omitempty"`
	// Automatic is set if the snapshot was taken for the volume's history, not by an operator.
	Automatic bool `json:"automatic,omitempty"`
	// Held is set if the snapshot neither expires nor is dropped for space. A server counts as full instead.
	Held bool `json:"held,omitempty"`
	// Followed is set on a standby's copy of a snapshot of its source. It can be held, released or removed only there.
	Followed bool `json:"followed,omitempty"`
	// HoldIgnoredBy is empty, except from a server of 0.3.0 that has older peers.
	HoldIgnoredBy []string `json:"hold_ignored_by,omitempty"`
	// UsedBytes is the size of the old contents that were saved between it and the next snapshot, on the server
	// where that is largest. Older snapshots may need them too.
	UsedBytes int64 `json:"used_bytes,omitempty"`
	// BackTo is the target number of a rollback that started at this snapshot; 0 once it has finished.
	BackTo uint64 `json:"back_to,omitempty"`
}

// absent reports whether a list names b although no server that answered has it.
func (b *Bookmark) absent() bool { return b.Servers != nil && len(b.Servers) == 0 }

// ValidBookmark reports whether s is a valid snapshot name: a valid volume name that starts with a letter, so
// that it cannot be mistaken for a number or a time.
func ValidBookmark(s string) bool {
	return ValidName(s) && (s[0] < '0' || s[0] > '9')
}

// BookmarkRequest is the body of POST /v1/volumes/{name}/bookmark.
type BookmarkRequest struct {
	Name string `json:"name"`
	// KeepSeconds is the retention; 0 means until removed.
	KeepSeconds int64 `json:"keep_seconds,omitempty"`
	Remove      bool  `json:"remove,omitempty"` // remove the snapshot instead of taking it
	// UnlessHeld makes Remove refuse a held snapshot. Servers before 0.4.0 reject it.
	UnlessHeld bool `json:"unless_held,omitempty"`
	// Hold makes the snapshot Held. With Existing, no snapshot is taken: that of this name is held, or released
	// if Hold is false.
	Hold     bool `json:"hold,omitempty"`
	Existing bool `json:"existing,omitempty"`
	// DryRun runs the checks and changes nothing.
	DryRun bool `json:"dry_run,omitempty"`
}

// BookmarkReport is the response to a BookmarkRequest.
type BookmarkReport struct {
	Volume   string   `json:"volume"`
	Bookmark Bookmark `json:"bookmark"`
}

// Bookmark takes or removes a snapshot. It has the same number on all servers, and clients may keep writing.
func (c *Client) Bookmark(ctx context.Context, volume string, q BookmarkRequest) (BookmarkReport, error) {
	return command[BookmarkReport](ctx, c, volume, "bookmark", q)
}

// BookmarkList is the answer to GET /v1/volumes/{name}/bookmarks.
type BookmarkList struct {
	Volume    string     `json:"volume"`
	Bookmarks []Bookmark `json:"bookmarks"` // the oldest first
	// Missing and Damaged are set only between servers. They list the named snapshots whose content a server
	// lacks, or cannot read in full.
	Missing []Bookmark `json:"missing,omitempty"`
	Damaged []Bookmark `json:"damaged,omitempty"`
	// Silent are the servers of the volume that did not answer, and why.
	Silent map[string]string `json:"silent,omitempty"`
	// Stale is set if those servers may have taken or removed snapshots without the one that made the list.
	Stale bool `json:"stale,omitempty"`
	// Moment is the moment requested with at=, such as at=-15m, or the latest earlier one that is available.
	// It is nil if that is a snapshot.
	Moment *Bookmark `json:"moment,omitempty"`
	// Disorder says why the requested time names no moment, or is "": a wrong clock has dated the records around it.
	Disorder string `json:"disorder,omitempty"`
	// Unfinished is set if the volume was being filled at the requested moment. Moment is then the state before that.
	Unfinished *Unfinished `json:"unfinished,omitempty"`
	// History is how far back each server's history reaches, if history is enabled.
	History map[string]HistoryStatus `json:"history,omitempty"`
	// RoomBytes is how much more old content each server could keep.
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

// Unfinished describes numbers that are no moments of a volume, because a rollback or a command that fills it was running.
type Unfinished struct {
	After    uint64 `json:"after"`    // the last number before them
	Through  uint64 `json:"through"`  // the requested one; more may follow
	Activity string `json:"activity"` // completes "the volume was"
}

// BookmarkStatus describes the named snapshots that a server lacks.
type BookmarkStatus struct {
	Missing int      `json:"missing"`        // the lost and the damaged ones included
	Lost    []string `json:"lost,omitempty"` // the names of those that no copy has
	// Fetching is the one that is arriving from Source. It is complete up to byte DoneBytes of TotalBytes.
	Fetching   string `json:"fetching,omitempty"`
	Source     string `json:"source,omitempty"`
	DoneBytes  int64  `json:"done_bytes,omitempty"`
	TotalBytes int64  `json:"total_bytes,omitempty"`
}

// HistoryStatus is how far back a server's automatic history reaches.
type HistoryStatus struct {
	WantedSeconds int64 `json:"wanted_seconds"`
	// Since is the time of the oldest automatic snapshot. Every moment after ExactSince is available. Either
	// may be zero if the disk is full.
	Since      time.Time `json:"since,omitzero"`
	ExactSince time.Time `json:"exact_since,omitzero"`
}

// Bookmarks returns a volume's snapshots from all its servers.
func (c *Client) Bookmarks(ctx context.Context, volume string) (BookmarkList, error) {
	return get[BookmarkList](ctx, c, volumePath(volume, "bookmarks"))
}

// Moment is a place in a volume's history: a number, or else a time.
type Moment struct {
	Seq  uint64
	Time time.Time
}

// ParseMoment parses a record number, a time as ParseTime does in the zone of now, or a relative time such as -15m.
func ParseMoment(at string, now time.Time) (Moment, error) {
	if seq, err := strconv.ParseUint(at, 10, 64); err == nil && seq > 0 {
		return Moment{Seq: seq}, nil
	}
	if ago, isAgo := strings.CutPrefix(at, "-"); isAgo {
		days, isDays := strings.CutSuffix(ago, "d")
		if n, err := strconv.ParseUint(days, 10, 16); isDays && err == nil {
			return Moment{Time: now.Add(-time.Duration(n) * 24 * time.Hour)}, nil
		} else if d, err := time.ParseDuration(ago); err == nil && d >= 0 {
			return Moment{Time: now.Add(-d)}, nil
		}
	}
	if t, err := ParseTime(at, now.Location()); err == nil || errors.Is(err, ErrUnclearTime) {
		return Moment{Time: t}, err
	}
	return Moment{}, fmt.Errorf("%q: want the name of a snapshot, a number, a time such as 2026-01-31T15:04, or how long ago, such as -15m", at)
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

// ErrNoBookmark means that a BookmarkList lacks the snapshot. If the list is Stale, the volume may have it.
var ErrNoBookmark = errors.New("no snapshot")

// Find returns the snapshot named at or, if at is a Moment, the newest snapshot at or before it.
func (l *BookmarkList) Find(at string, now time.Time) (Bookmark, error) {
	if ValidBookmark(at) {
		for _, b := range slices.Concat(l.Bookmarks, l.Missing) {
			switch {
			case b.Name != at:
			case b.Lost:
				return Bookmark{}, fmt.Errorf("snapshot %s of %s is lost: no copy has its content", at, l.Volume)
			case b.absent():
				return Bookmark{}, fmt.Errorf("no server that answers has the content of snapshot %s of %s: start the others", at, l.Volume)
			default:
				return b, nil
			}
		}
		return Bookmark{}, fmt.Errorf("volume %s has %w %q; those that it has: %s", l.Volume, ErrNoBookmark, at, l.names())
	}
	m, err := ParseMoment(at, now)
	if err != nil {
		return Bookmark{}, err
	}
	for _, b := range slices.Backward(l.Bookmarks) {
		if m.Before(b.Seq, b.Time) && !b.absent() {
			return b, nil
		}
	}
	if m.Seq == 0 {
		at = FormatTime(m.Time)
	}
	return Bookmark{}, fmt.Errorf("volume %s has %w of %s or earlier; those that it has: %s", l.Volume, ErrNoBookmark, at, l.names())
}

func (l *BookmarkList) names() string {
	var names []string
	for _, b := range l.Bookmarks {
		names = append(names, b.Name)
	}
	return cmp.Or(strings.Join(names, ", "), "none")
}

// RollbackRequest is the body of POST /v1/volumes/{name}/rollback.
type RollbackRequest struct {
	To     string `json:"to"` // the name of a snapshot, or a Moment
	DryRun bool   `json:"dry_run"`
	Force  bool   `json:"force"` // proceed even if clients are attached
	// AcceptLoss writes zeroes in place of old content that no server can read. Servers before 0.4.0 reject it.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	// IgnoreSpace and Disconnect each override one of the checks that Force does. Servers of 0.3.0 reject them.
	IgnoreSpace bool `json:"ignore_space,omitempty"`
	Disconnect  bool `json:"disconnect,omitempty"`
}

// RollbackReport is the response to a RollbackRequest.
type RollbackReport struct {
	Volume string   `json:"volume"`
	UUID   string   `json:"uuid,omitempty"` // of the volume
	To     Bookmark `json:"to"`
	// Upper bounds on the changes since To: a rewritten extent may hold the same data.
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
	return command[RollbackReport](ctx, c, volume, "rollback", q)
}
