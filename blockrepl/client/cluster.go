package client

import (
	"context"
	"net/url"
	"slices"
)

// ClusterStatus is the output of `blockrepl status --json`: the queried server's own Status, and the combined
// view of all servers. Like Status, its shape is stable.
type ClusterStatus struct {
	Status
	// Servers lists all servers, including unresponsive ones. It is nil if the queried server's version
	// reports only its own volumes.
	Servers []ServerStatus `json:"servers"`
	// ClusterVolumes has one entry for each volume of the cluster, by name.
	ClusterVolumes []ClusterVolume `json:"cluster_volumes"`
	// ArchiveNotes describes the servers that cannot use the cluster's archive setting, or that use another archive.
	ArchiveNotes []ArchiveNote `json:"archive_notes,omitempty"`
	// Capacity is the space of the cluster.
	Capacity *Capacity `json:"capacity,omitempty"`
	// Incomplete says why ClusterVolumes may lack volumes, and which servers to start. It is "" if the queried server
	// reaches half of the cluster.
	Incomplete string `json:"incomplete,omitempty"`
	// Projects lists the projects with their use. It is nil in a cluster without projects.
	Projects []Project `json:"projects,omitempty"`
	// Shares and DormantShares are those of the volumes in ClusterVolumes; see ShareList.
	Shares        []ShareStatus `json:"shares,omitempty"`
	DormantShares []Share       `json:"dormant_shares,omitempty"`
}

// ServerStatus is the status of one server. For an unresponsive server, only Server, Reason, Next, Lost and Listed are
// known, plus the last known values of the fields from Place to Cordon.
type ServerStatus struct {
	Server    string       `json:"server"`     // the server's id
	Answers   bool         `json:"answers"`    // the server has answered this poll
	Linked    bool         `json:"linked"`     // the server is connected, but cannot or may not be queried over that connection
	Reason    string       `json:"reason"`     // why the server does not answer, which of its disks are full, or which links it lacks
	Next      string       `json:"next"`       // advice for the operator
	Version   string       `json:"version"`    // the release of blockrepl that the server runs
	UpSeconds int64        `json:"up_seconds"` // since its start
	FreeBytes int64        `json:"free_bytes"` // in the file system of its data directory
	Volumes   int          `json:"volumes"`    // how many volumes the server is a member of
	Leads     int          `json:"leads"`      // how many volumes the server is the master of
	Links     []LinkStatus `json:"links"`      // its links to the other servers
	// Findings are the values from which Reason and Next are rendered. A sender who is limited to projects gets only
	// those texts here, and their findings in Status.Findings.
	Findings []Finding `json:"findings,omitempty"`
	// LinksOmitted counts the healthy links, which Links omits in a cluster of more than seven servers.
	LinksOmitted int `json:"links_omitted,omitempty"`
	// Place and Tags come from the server's configuration, and guide the placement of volumes.
	Place    map[string]string `json:"place,omitempty"`
	Tags     []string          `json:"tags,omitempty"`
	Draining bool              `json:"draining,omitempty"` // the server's volumes are being moved away, and it accepts no new ones
	Door     bool              `json:"door,omitempty"`     // the server is a proxy, which never holds a copy
	Cordon
	// OnlyVolumes holds the name patterns of the volumes that a limited door (a restricted proxy) may open. Such a
	// door is listed while it runs. If it is silent and its certificate expires soon, it is listed without the
	// patterns.
	OnlyVolumes []string `json:"only_volumes,omitempty"`
	// OnlyProjects takes the place of OnlyVolumes for a limited door that may open the volumes of these projects.
	OnlyProjects []string `json:"only_projects,omitempty"`
	// Removed counts the removed but restorable volumes whose data this server keeps. Only a draining server reports
	// the count.
	Removed int `json:"removed,omitempty"`
	// Lost names the volumes that this server held before it came back with an empty data directory, and still lacks.
	Lost []string `json:"lost,omitempty"`
	// Listed is set for an unresponsive server if the cluster's directory lists all of that server's volumes. The
	// directory does not for a server of release 0.2.0.
	Listed bool `json:"listed,omitempty"`
	// MaxConnections is how many NBD connections the server accepts; 0 if the server does not report it.
	MaxConnections int `json:"max_connections,omitempty"`
	// Disks lists the server's disks. It is empty for a door (proxy), which stores no volumes.
	Disks []DiskStatus `json:"disks,omitempty"`
	// ClockAheadSeconds is set if the server's clock is wrong. It says how far the clock is ahead of most servers or,
	// if those disagree, of the queried server. It is negative for a clock that is behind.
	ClockAheadSeconds float64 `json:"clock_ahead_seconds,omitempty"`
	// Unfit says why the server accepts no new volume although it answers, such as "too many volumes", or is "".
	Unfit string `json:"unfit,omitempty"`
	// Certificates lists the server's own certificates and those of its CAs.
	Certificates []CertificateStatus `json:"certificates,omitempty"`
}

// LinkStatus is a server's link to another one.
type LinkStatus struct {
	Server    string `json:"server"`     // the server at the other end
	Up        bool   `json:"up"`         // the two servers are connected
	UpSeconds int64  `json:"up_seconds"` // for how long they have been connected
	Reason    string `json:"reason"`     // why the link is down or unstable
	// Next is the advice if one server refuses the other, and otherwise empty.
	Next string `json:"next,omitempty"`
	// Advice is Next with its operations.
	Advice Advice `json:"advice,omitzero"`
}

// Healthy reports whether the link is up and stable.
func (l LinkStatus) Healthy() bool { return l.Up && l.Reason == "" }

// ServerArchive is the state of a volume's backup, together with the server that reports it.
type ServerArchive struct {
	Server string `json:"server"` // the server's id
	ArchiveStatus
}

// ClusterVolume is the combined view of a volume from all its servers.
type ClusterVolume struct {
	Name      string      `json:"name"`       // the volume's name
	UUID      string      `json:"uuid"`       // the volume's uuid, which a rename does not change
	SizeBytes int64       `json:"size_bytes"` // the volume's size
	State     VolumeState `json:"state"`      // the volume's health
	// Reason explains State, and Next is the advice. Both call every server by its id, so they make sense on any host.
	Reason string `json:"reason"`
	Next   string `json:"next"`
	// Findings are the values from which Reason and Next are rendered.
	Findings []Finding `json:"findings,omitempty"`
	// Server is the server that reported State: the master, if it responds. It is "" for an unreachable volume.
	Server string         `json:"server"`
	Master string         `json:"master"`  // "" if no master is known
	Epoch  string         `json:"epoch"`   // identifies the term of the volume's master
	InSync []string       `json:"in_sync"` // the servers whose copies have every completed write
	Roster []MemberStatus `json:"roster"`  // the members and their roles
	Shared bool           `json:"shared"`  // several clients may write at the same time
	Holder string         `json:"holder"`  // the client that has the sole right to write, or ""
	// HolderHosts lists the hosts on which a client of that name is connected for writing; see ClientStatus.Host.
	HolderHosts []string           `json:"holder_hosts,omitempty"`
	Slowest     *ServerWait        `json:"slowest,omitempty"`     // nil while nothing is written
	Lags        []ServerLag        `json:"lags,omitempty"`        // connected servers that lack records
	Resyncs     []ServerResync     `json:"resyncs,omitempty"`     // the resyncs that are running
	Scrubs      []ServerScrub      `json:"scrubs,omitempty"`      // one for each copy whose server answers
	Quarantines []ServerQuarantine `json:"quarantines,omitempty"` // the sets of diverged records that were set aside
	Served      []ServedStatus     `json:"served"`                // client traffic on each server that answers and holds a copy
	// Label is a text that says what the volume is for. It is unknown for an unreachable volume.
	Label string `json:"label,omitempty"`
	// OnDegraded is the policy for a copy that falls silent: suspend, continue or majority. It is unknown for an
	// unreachable volume.
	OnDegraded string `json:"on_degraded,omitempty"`
	// DefaultPolicy is set if nobody chose OnDegraded, so that it follows the members.
	DefaultPolicy bool `json:"default_policy,omitempty"`
	// ArchiveLate is set if the volume's backup has lacked recent writes or a usable full backup for minutes. State
	// does not reflect this.
	ArchiveLate bool `json:"archive_late,omitempty"`
	// Archive is the report of the server that uploads the volume to the archive. For a volume that was never written,
	// any server with a copy reports it. It is nil if there is no archive, or if the uploading server is silent.
	Archive *ServerArchive `json:"archive,omitempty"`
	// Standby is the standby status as Server reports it. It is nil unless the volume is a standby, or was superseded
	// by its standby in another cluster.
	Standby *StandbyStatus `json:"standby,omitempty"`
	// Limits describes the volume's rate limits, for the clients of all servers that answer. It is nil if the volume
	// has none.
	Limits *LimitStatus `json:"limits,omitempty"`
	// MasterStays says why balancing must not move this volume's master even if the volume is healthy, or is "".
	MasterStays string `json:"master_stays,omitempty"`
	// Hint suggests a setting that would make the volume faster, or is "". State does not reflect it.
	Hint string `json:"hint,omitempty"`
	// Detail is Server's full status of the volume. It is set only for the requested volume.
	Detail *VolumeStatus `json:"detail,omitempty"`
	Move   *CopyMove     `json:"move,omitempty"` // the replacement of a member that is due or under way
	// Disks has an entry for each copy whose server answers, unless its image lies on none of that server's disks.
	Disks     []CopyDisk `json:"disks,omitempty"`
	Placement *Placement `json:"placement,omitempty"` // nil if none of its options is set
	// Project is the name of the project that the volume belongs to, or "".
	Project string `json:"project,omitempty"`
}

// IsLimitedDoor reports whether the server is a running door (proxy) that may open only some volumes.
func (s *ServerStatus) IsLimitedDoor() bool { return len(s.OnlyVolumes) > 0 || len(s.OnlyProjects) > 0 }

// Runs reports whether the server is known to run.
func (s *ServerStatus) Runs() bool { return s.Answers || s.Linked }

// UsedBytes returns the volume's use of disk space, as in VolumeLine.
func (v *ClusterVolume) UsedBytes() (bytes *int64) {
	for _, d := range v.Disks {
		if slices.Contains(v.InSync, d.Server) && v.State != StateFailed {
			bytes = new(max(d.UsedBytes, orZero(bytes)))
		}
	}
	return bytes
}

// Clients returns the number of client connections to the volume on all responding servers.
func (v *ClusterVolume) Clients() (n int) {
	for i := range v.Served {
		n += v.Served[i].Clients
	}
	return n
}

// ServerWait is how long writes waited for a server.
type ServerWait struct {
	Server string `json:"server"` // the server's id
	WaitStatus
}

// ServerLag is how far a server is behind.
type ServerLag struct {
	Server  string  `json:"server"`  // the server's id
	Records uint64  `json:"records"` // how many records the server lacks
	Bytes   int64   `json:"bytes"`   // the size of those records
	Seconds float64 `json:"seconds"` // age of the oldest record that the server lacks
}

// ServerResync is the progress of a server's resync.
type ServerResync struct {
	Server string `json:"server"` // the server's id
	ResyncStatus
}

// ServerQuarantine is a set of diverged records that one server has set aside.
type ServerQuarantine struct {
	Server string `json:"server"` // the server's id
	QuarantineStatus
}

// ServedStatus counts a volume's client traffic on one server since it started.
type ServedStatus struct {
	Server       string `json:"server"`        // the server's id
	Clients      int    `json:"clients"`       // current connections
	Reads        uint64 `json:"reads"`         // the number of read requests
	Writes       uint64 `json:"writes"`        // includes trims
	ReadBytes    uint64 `json:"read_bytes"`    // the data that clients have read
	WrittenBytes uint64 `json:"written_bytes"` // the data that clients have written
}

// ClusterStatus returns the state of all servers and volumes. An unresponsive server is listed as such, and
// delays the response by at most two seconds. If detail names a volume, its entry includes Detail.
func (c *Client) ClusterStatus(ctx context.Context, detail string) (ClusterStatus, error) {
	query := url.Values{"cluster": {"1"}}
	if detail != "" {
		query.Set("detail", detail)
	}
	return get[ClusterStatus](ctx, c, "/v1/status?"+query.Encode())
}

// ClusterVolume returns the entry of the named volume, or nil.
func (s *ClusterStatus) ClusterVolume(name string) *ClusterVolume {
	for i := range s.ClusterVolumes {
		if s.ClusterVolumes[i].Name == name {
			return &s.ClusterVolumes[i]
		}
	}
	return nil
}

// VolumeByID returns the entry of the volume with that UUID, or nil.
func (s *ClusterStatus) VolumeByID(uuid string) *ClusterVolume {
	if i := slices.IndexFunc(s.ClusterVolumes, func(v ClusterVolume) bool { return v.UUID == uuid }); i >= 0 {
		return &s.ClusterVolumes[i]
	}
	return nil
}
