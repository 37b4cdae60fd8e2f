package client

import (
	"context"
	"time"
)

// Status is the response to GET /v1/status and the output of `blockrepl status --json`. The shape is stable:
// fields are added, never renamed.
type Status struct {
	Cluster string         `json:"cluster"` // the cluster's name
	Server  string         `json:"server"`  // the server that answers
	Version string         `json:"version"` // the release of blockrepl that the server runs
	Volumes []VolumeStatus `json:"volumes"` // the volumes of which this server is a member
	// Certificates lists the server's own certificates and those of its CAs.
	Certificates []CertificateStatus `json:"certificates,omitempty"`
	// MissingStandbys lists the standbys that the whole cluster lacks. Every server reports the same list.
	MissingStandbys []MissingStandby `json:"missing_standbys,omitempty"`
	// HeldRemovals lists the cluster's removed volumes whose backups stay in the archive although keep_removed has passed.
	HeldRemovals []HeldBackups `json:"held_removals,omitempty"`
	// Findings lists everything in this status that the operator should know; in a ClusterStatus, that of the whole
	// cluster.
	Findings []Finding `json:"findings,omitempty"`
}

// Status returns the status of the server's volumes.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return get[Status](ctx, c, "/v1/status")
}

// Volume returns the named volume, or nil.
func (s *Status) Volume(name string) *VolumeStatus {
	for i := range s.Volumes {
		if s.Volumes[i].Name == name {
			return &s.Volumes[i]
		}
	}
	return nil
}

// VolumeState summarizes a volume's health as one server sees it.
type VolumeState string

// The volume states, from best to worst.
const (
	StateHealthy    VolumeState = "healthy"     // every member is in sync, and every copy has the named snapshots
	StateDegraded   VolumeState = "degraded"    // serving, but a member is missing or could not take over, or this image has lost, differing or rotting blocks
	StateCatchingUp VolumeState = "catching-up" // this server lacks records
	StateResyncing  VolumeState = "resyncing"   // this server's image is being copied
	StateSuspended  VolumeState = "suspended"   // writes are blocked; see Reason and Next
	StateDiverged   VolumeState = "diverged"    // this server's history differs from the one its peers remember
	StateSplitBrain VolumeState = "split-brain" // two masters continued independently; needs resolve
	StateFailed     VolumeState = "failed"      // disk or journal failed here
	// StateUnreachable means that no responding server has the volume. It appears only in the status of the whole
	// cluster.
	StateUnreachable VolumeState = "unreachable"
)

// VolumeStatus is one volume as one server sees it.
type VolumeStatus struct {
	Name      string      `json:"name"`       // the volume's name
	UUID      string      `json:"uuid"`       // the volume's uuid, which a rename does not change
	SizeBytes int64       `json:"size_bytes"` // 0 on a witness, which does not track it
	Role      string      `json:"role"`       // master, slave, candidate, failed
	State     VolumeState `json:"state"`      // the volume's health
	Reason    string      `json:"reason"`     // explains State, for people
	Next      string      `json:"next"`       // the suggested next command, or ""
	// Findings are the values from which Reason and Next are rendered.
	Findings []Finding `json:"findings,omitempty"`
	// Facts holds details that Reason omits, such as epochs. Its format is not stable.
	Facts      string   `json:"facts,omitempty"`
	Epoch      string   `json:"epoch"`      // identifies the term of the volume's master
	Last       uint64   `json:"last"`       // the sequence number of the last record that this server has
	Durable    uint64   `json:"durable"`    // the number of the last record that is synced to the server's journal
	Committed  uint64   `json:"committed"`  // the number of the last record that every server in sync is known to have
	Applied    uint64   `json:"applied"`    // the number of the last record that is written to the server's image
	Checkpoint uint64   `json:"checkpoint"` // the number of the record up to which the image is synced
	FirstKept  uint64   `json:"first_kept"` // the number of the oldest record in the journal
	InSync     []string `json:"in_sync"`    // the servers whose copies have every completed write
	Members    []string `json:"members"`    // the ids of the volume's servers
	// Roster lists the members and their roles.
	Roster        []MemberStatus `json:"roster"`
	Votes         VoteStatus     `json:"votes"`                    // whether a majority of the members answers
	Master        string         `json:"master"`                   // the master's id, or "" if none is known
	Authority     string         `json:"authority"`                // who may replace the master: "operator", or a "majority" of the servers
	OnDegraded    string         `json:"on_degraded"`              // the policy for a copy that falls silent: suspend, continue or majority
	DefaultPolicy bool           `json:"default_policy,omitempty"` // nobody chose OnDegraded, so it follows the members
	KeepBytes     int64          `json:"keep_bytes"`               // limit on the records kept for absent servers
	Shared        bool           `json:"shared"`                   // several clients may write at the same time
	Holder        string         `json:"holder"`                   // the client that has the sole right to write, or ""
	// Barred lists the first 64 clients that a takeover or a command has cut off. They cannot write without a token until
	// Client.Admit lifts their bar.
	Barred       []string `json:"barred,omitempty"`
	JournalBytes int64    `json:"journal_bytes"` // the size of the volume's records in this server's journal
	// Label says what the volume is for, such as NAMESPACE/CLAIM: printable text of at most 128 bytes. Origin is a note
	// of at most 32 bytes, by which the program that created the volume recognizes its own request. A clone inherits
	// neither.
	Label  string `json:"label,omitempty"`
	Origin string `json:"origin,omitempty"`
	// LogicalVolume is this server's image as GROUP/NAME, if the server created it in a thin pool.
	LogicalVolume string `json:"logical_volume,omitempty"`
	// Disk is the disk that holds this server's copy. It is nil if the server has no copy, or the image lies outside
	// the server's configured disks.
	Disk *CopyDisk `json:"disk,omitempty"`
	// Space is set only for GET /v1/status?volume=NAME&space, and only on a server with a copy.
	Space *SpaceStatus `json:"space,omitempty"`
	// History is how far back this server's history reaches, or nil if it is disabled.
	History *HistoryStatus `json:"history,omitempty"`
	// Snapshots is nil unless a named snapshot is missing or damaged on this server.
	Snapshots *SnapshotStatus `json:"bookmarks,omitempty"`
	// Waits is how long writes waited for this server's own journal; nil unless it is the
	// master and something was written in the last minute.
	Waits *WaitStatus `json:"waits,omitempty"`
	// Resync is nil unless State is resyncing.
	Resync *ResyncStatus `json:"resync,omitempty"`
	// Work is the progress of a long task on this server: a verify, `volume init` writing the initial content, or the
	// zeroing of a device's new part. It is nil if none is running.
	Work *WorkStatus `json:"work,omitempty"`
	// Scrub is nil on a server without a copy.
	Scrub *ScrubStatus `json:"scrub,omitempty"`
	// Verify is set while this image differs from another copy and no scrub could repair the difference. The finding
	// survives a restart.
	Verify      *VerifyFinding     `json:"verify,omitempty"`
	Quarantines []QuarantineStatus `json:"quarantines,omitempty"` // the sets of diverged records that were set aside
	// Archive is nil unless this server uploads the volume to the archive, or stands by to take over the upload.
	Archive  *ArchiveStatus    `json:"archive,omitempty"`
	Counters map[string]uint64 `json:"counters"` // requests_sent, requests_served, records_early, records_duplicate, forwards, resync_bytes, …
	Clients  []ClientStatus    `json:"clients"`  // the NBD connections at this server
	Peers    []PeerStatus      `json:"peers"`    // the other members, as this server sees them

	// Standby is nil unless the volume is a standby, or is superseded.
	Standby *StandbyStatus `json:"standby,omitempty"`

	// NotFollowing says why the option follow has not moved the master or a copy to the writer's server, or is "". Only
	// the master sets it.
	NotFollowing string `json:"not_following,omitempty"`

	Placement *Placement   `json:"placement,omitempty"` // nil if none of its options is set
	Settings  *Settings    `json:"settings,omitempty"`  // nil if all have their defaults
	Limits    *LimitStatus `json:"limits,omitempty"`    // the volume's rate limits; nil if it has none
	Move      *CopyMove    `json:"move,omitempty"`      // the replacement of a member that is due or under way
	// Project is the name of the project that the volume belongs to, or "".
	Project string `json:"project,omitempty"`
}

// SpaceStatus is the disk space of one copy of a volume.
type SpaceStatus struct {
	UsedBytes int64 `json:"used_bytes"` // allocated to the image; the volume's size for a device
	FreeBytes int64 `json:"free_bytes"` // in the image's file system or thin pool; for a device, in the data directory's
}

// MemberStatus is one server of a volume.
type MemberStatus struct {
	Server string `json:"server"`  // the server's id
	Role   string `json:"role"`    // the server's part in the volume: one of the Role constants
	Votes  bool   `json:"votes"`   // the server counts towards a majority
	InSync bool   `json:"in_sync"` // its copy has every completed write
}

// VoteStatus shows whether enough servers respond to change the master or the in-sync set.
type VoteStatus struct {
	Answer int `json:"answer"` // how many voting members answer
	Of     int `json:"of"`     // how many members vote
	Needed int `json:"needed"` // how many votes are a majority
}

// ClientStatus is one NBD connection.
type ClientStatus struct {
	Addr     string    `json:"addr"`      // the client's address
	Identity string    `json:"identity"`  // the name by which the volume knows the client
	Since    time.Time `json:"since"`     // when it connected
	Reads    uint64    `json:"reads"`     // the number of its read requests
	Writes   uint64    `json:"writes"`    // the number of its write requests
	ReadOnly bool      `json:"read_only"` // the connection cannot write
	// Host is the id of the server on the client's host, or else the client's address.
	Host string `json:"host,omitempty"`
}

// PeerStatus is another server as this one sees it. Durable, Applied and the
// lags are known to the master only.
type PeerStatus struct {
	Server     string  `json:"server"`          // the server's id
	State      string  `json:"state"`           // down, probe, catch-up, live, resync
	Reason     string  `json:"reason"`          // explains State, for people
	Facts      string  `json:"facts,omitempty"` // details that Reason omits, such as epochs; the format is not stable
	Link       string  `json:"link"`            // why the link is down or unstable, as seen from this server, or ""
	SinceMilli int64   `json:"since_ms"`        // how long the peer has been in this state
	InSync     bool    `json:"in_sync"`         // its copy has every completed write
	Role       string  `json:"role"`            // copy, witness, async
	Durable    uint64  `json:"durable"`         // the number of the last record that is synced to the server's journal
	Applied    uint64  `json:"applied"`         // the number of the last record that is written to the server's image
	LagRecords uint64  `json:"lag_records"`     // how many records it lacks
	LagBytes   int64   `json:"lag_bytes"`       // the size of those records
	LagSeconds float64 `json:"lag_seconds"`     // age of the oldest record that the peer lacks
	LinkFlaps  uint64  `json:"link_flaps"`      // connections to the peer that broke soon after they were made, since this server's start
	// Waits is how long writes waited for the peer's acknowledgement. It is nil unless the reporting server
	// is the master, the peer is in sync, and there were writes in the last minute.
	Waits *WaitStatus `json:"waits,omitempty"`
}

// WaitStatus is how long writes waited for one server in the last minute.
type WaitStatus struct {
	Writes      uint64  `json:"writes"`  // how many writes were measured
	MeanMilli   float64 `json:"mean_ms"` // the mean, in milliseconds
	MedianMilli float64 `json:"p50_ms"`  // the median, in milliseconds
	P99Milli    float64 `json:"p99_ms"`  // the 99th percentile, in milliseconds
}

// ResyncStatus is the progress of a resync.
type ResyncStatus struct {
	Source      string  `json:"source"`       // the server whose image is copied
	DoneBytes   int64   `json:"done_bytes"`   // how much of the work is done
	TotalBytes  int64   `json:"total_bytes"`  // the size of the whole work
	SentBytes   int64   `json:"sent_bytes"`   // differing bytes transferred
	LeftSeconds float64 `json:"left_seconds"` // an estimate of the time until the end
}

// WorkStatus is the progress of a command that reads or writes a large part of an image.
type WorkStatus struct {
	What        string  `json:"what"`            // verify, init, resize, archive or restore; or look, which checks whether a new image is blank
	DoneBytes   int64   `json:"done_bytes"`      // how much of the work is done
	TotalBytes  int64   `json:"total_bytes"`     // the size of the whole work
	LeftSeconds float64 `json:"left_seconds"`    // an estimate of the time until the end
	Waits       string  `json:"waits,omitempty"` // why the work is stalled, such as an unresponsive archive
}

// VerifyFinding describes the differences that a verify found between this server's image and that of Source.
type VerifyFinding struct {
	Source         string            `json:"source"`          // normally the master at the time of the verify
	Number         uint64            `json:"number"`          // the sequence number of the last record applied when the verify ended
	Time           time.Time         `json:"time"`            // when the differences were found
	DifferentBytes int64             `json:"different_bytes"` // how much of the image differs
	Different      []DifferentExtent `json:"different"`       // the first 64 ranges that differ, in ascending order

	// The remaining fields give the result of the vote among the copies.
	SourceDamagedBytes int64 `json:"source_damaged_bytes,omitempty"` // bytes in which Source was outvoted, but not repaired
	UndecidedBytes     int64 `json:"undecided_bytes,omitempty"`      // bytes on which no majority of the copies agrees
	// Absent lists the copies that did not vote.
	Absent []string `json:"absent,omitempty"`
}

// Suspect reports whether the server's own image may be the damaged one. It is false for a nil finding.
func (f *VerifyFinding) Suspect() bool {
	return f != nil && (f.UndecidedBytes > 0 || f.SourceDamagedBytes == 0)
}

// QuarantineStatus describes a quarantine: diverged records from the end of a server's journal that were set aside.
type QuarantineStatus struct {
	ID    string `json:"id"`    // names the quarantine in commands
	First uint64 `json:"first"` // the sequence number of the first record
	Last  uint64 `json:"last"`  // the sequence number of the last record
	Epoch string `json:"epoch"` // the master's term of the first record
}
