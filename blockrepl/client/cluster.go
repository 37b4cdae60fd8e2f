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
	// Capacity is the space of the cluster.
	Capacity *Capacity `json:"capacity,omitempty"`
	// Incomplete says why ClusterVolumes may lack volumes, and which servers to start. It is "" if the queried server
	// reaches half of the cluster.
	Incomplete string `json:"incomplete,omitempty"`
}

// ServerStatus is the status of one server. For an unresponsive one, only Server, Reason, Next, Lost, Listed and its
// last profile, Place to Cordon, are known.
type ServerStatus struct {
	Server    string       `json:"server"`
	Answers   bool         `json:"answers"`
	Linked    bool         `json:"linked"` // it is running, but cannot or may not be queried over its link
	Reason    string       `json:"reason"` // why it does not answer, which of its disks are full, or which links it lacks
	Next      string       `json:"next"`   // advice for the operator
	Version   string       `json:"version"`
	UpSeconds int64        `json:"up_seconds"` // since its start
	FreeBytes int64        `json:"free_bytes"` // in the file system of its data directory
	Volumes   int          `json:"volumes"`    // that it takes part in
	Leads     int          `json:"leads"`      // of which it is the master
	Links     []LinkStatus `json:"links"`
	// LinksOmitted counts the healthy links, which Links omits in a cluster of more than seven servers.
	LinksOmitted int `json:"links_omitted,omitempty"`
	// Place and Tags come from the server's configuration, and guide the placement of volumes.
	Place    map[string]string `json:"place,omitempty"`
	Tags     []string          `json:"tags,omitempty"`
	Draining bool              `json:"draining,omitempty"` // its volumes move away, and it accepts no new ones
	Door     bool              `json:"door,omitempty"`     // it never holds a copy
	Cordon
	// IgnoresCordons is set for a server of 0.3.0 while any server is cordoned or in maintenance.
	IgnoresCordons bool `json:"ignores_cordons,omitempty"`
	// OnlyVolumes holds the patterns of the volumes that a limited door may open. Such a door is listed while it
	// runs, and without them if it is silent and its certificate ends soon.
	OnlyVolumes []string `json:"only_volumes,omitempty"`
	// Removed counts the restorable volumes whose data it keeps. Only a draining server reports it.
	Removed int `json:"removed,omitempty"`
	// Lost names the volumes that it held before it came back with an empty data directory, and still lacks.
	Lost []string `json:"lost,omitempty"`
	// Listed is set for an unresponsive server if the directory lists all its volumes, as it does not for one of 0.2.0.
	Listed bool `json:"listed,omitempty"`
	// MaxConnections is how many NBD connections it accepts; 0 if it does not say.
	MaxConnections int `json:"max_connections,omitempty"`
	// Disks is empty for a door.
	Disks []DiskStatus `json:"disks,omitempty"`
	// ClockAheadSeconds is set if its clock is off: by how much it is ahead of most servers or, if they do not agree, of
	// the queried one. It is negative for a clock that is behind.
	ClockAheadSeconds float64 `json:"clock_ahead_seconds,omitempty"`
	// Unfit is why it accepts no new volume although it answers, such as "too many volumes", or "".
	Unfit string `json:"unfit,omitempty"`
	// Certificates lists those that it depends on: its own, and those of its CAs.
	Certificates []CertificateStatus `json:"certificates,omitempty"`
}

// LinkStatus is a server's link to another one.
type LinkStatus struct {
	Server    string `json:"server"`
	Up        bool   `json:"up"`
	UpSeconds int64  `json:"up_seconds"`
	Reason    string `json:"reason"` // why the link is down or unstable
	// Next is the advice if one server refuses the other, and otherwise empty.
	Next string `json:"next,omitempty"`
}

// Healthy reports whether the link is up and stable.
func (l LinkStatus) Healthy() bool { return l.Up && l.Reason == "" }

// ServerArchive is a server's ArchiveStatus.
type ServerArchive struct {
	Server string `json:"server"`
	ArchiveStatus
}

// ClusterVolume is the combined view of a volume from all its servers.
type ClusterVolume struct {
	Name      string      `json:"name"`
	UUID      string      `json:"uuid"`
	SizeBytes int64       `json:"size_bytes"`
	State     VolumeState `json:"state"`
	// Reason and Next name every server, so they can be read anywhere.
	Reason string `json:"reason"`
	Next   string `json:"next"`
	// Reasons has the parts of Reason. It is nil if none of them has a kind, and from a server of 0.4.0.
	Reasons []Reason `json:"reasons,omitempty"`
	// Server is the source of State: the master, if it responds. It is "" for an unreachable volume.
	Server      string             `json:"server"`
	Master      string             `json:"master"` // "" when none is known to lead
	Epoch       string             `json:"epoch"`
	InSync      []string           `json:"in_sync"`
	Roster      []MemberStatus     `json:"roster"`
	Shared      bool               `json:"shared"`
	Holder      string             `json:"holder"`
	Slowest     *ServerWait        `json:"slowest,omitempty"` // nil while nothing is written
	Lags        []ServerLag        `json:"lags,omitempty"`    // connected servers that lack records
	Resyncs     []ServerResync     `json:"resyncs,omitempty"`
	Scrubs      []ServerScrub      `json:"scrubs,omitempty"` // of each copy that answers
	Quarantines []ServerQuarantine `json:"quarantines,omitempty"`
	Served      []ServedStatus     `json:"served"` // by each server that answers and holds a copy
	// Label is as in VolumeStatus. It is unknown for an unreachable volume.
	Label string `json:"label,omitempty"`
	// OnDegraded is unknown for an unreachable volume, and if Server runs 0.3.0.
	OnDegraded string `json:"on_degraded,omitempty"`
	// ArchiveLate is set if the archive has lacked records or a usable base for minutes. State does not reflect it.
	ArchiveLate bool `json:"archive_late,omitempty"`
	// Archive is the report of the server that sends the volume to the archive. Any copy reports an unused
	// volume. It is nil if there is no archive, or the sender is silent or runs 0.3.0.
	Archive *ServerArchive `json:"archive,omitempty"`
	// Standby is that of Server. It is nil unless the volume is a standby, or is superseded.
	Standby *StandbyStatus `json:"standby,omitempty"`
	// Limits is nil if the volume has none. It covers the clients of all servers that answer.
	Limits *LimitStatus `json:"limits,omitempty"`
	// MasterStays says why balancing leaves the master alone although the volume may be healthy, or is "".
	MasterStays string `json:"master_stays,omitempty"`
	// Hint suggests a setting that would make the volume faster, or is "". State does not reflect it.
	Hint string `json:"hint,omitempty"`
	// Detail is Server's full status of the volume. It is set only for the requested volume.
	Detail *VolumeStatus `json:"detail,omitempty"`
	Move   *CopyMove     `json:"move,omitempty"` // the replacement of a member that is due or under way
	// Disks has an entry for each copy whose server answers, unless its image lies on none of that server's disks.
	Disks     []CopyDisk `json:"disks,omitempty"`
	Placement *Placement `json:"placement,omitempty"` // nil if none of its options is set
}

// Runs reports whether the server is known to run.
func (s *ServerStatus) Runs() bool { return s.Answers || s.Linked }

// Clients returns the number of client connections to the volume on all responding servers.
func (v *ClusterVolume) Clients() (n int) {
	for i := range v.Served {
		n += v.Served[i].Clients
	}
	return n
}

// ServerWait is how long writes waited for a server.
type ServerWait struct {
	Server string `json:"server"`
	WaitStatus
}

// ServerLag is how far a server is behind.
type ServerLag struct {
	Server  string  `json:"server"`
	Records uint64  `json:"records"`
	Bytes   int64   `json:"bytes"`
	Seconds float64 `json:"seconds"` // age of the oldest record
}

// ServerResync is the progress of a server's resync.
type ServerResync struct {
	Server string `json:"server"`
	ResyncStatus
}

// ServerQuarantine is a quarantine on a server.
type ServerQuarantine struct {
	Server string `json:"server"`
	QuarantineStatus
}

// ServedStatus counts a volume's client traffic on one server since it started.
type ServedStatus struct {
	Server       string `json:"server"`
	Clients      int    `json:"clients"` // current connections
	Reads        uint64 `json:"reads"`
	Writes       uint64 `json:"writes"` // and trims
	ReadBytes    uint64 `json:"read_bytes"`
	WrittenBytes uint64 `json:"written_bytes"`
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
