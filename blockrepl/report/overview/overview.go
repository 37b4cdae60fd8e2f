// Package overview merges the servers' reports into one view of the cluster. It decides which report wins
// when they differ, and names the server in every message so that it can be read anywhere. It is pure: data
// in, data out.
//
//	overview.go Report: the view of one server, built from its status
//	merge.go    Volumes: one entry per volume
//	servers.go  Servers: which are there, and which links are missing between them
//	groups.go   Groups: the volumes that have the same problem
//	gone.go     IfGone: what to do about servers that never return
//	narrow.go   what a poll of only some servers shows
//	unreachable.go what the directory knows and no server reports
package overview

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Report is one server's view of itself and its volumes. Servers of different versions exchange it as JSON.
type Report struct {
	Server  client.ServerStatus `json:"server"`
	Volumes []Word              `json:"volumes"`
	// Archive says which archive the server uses.
	Archive *client.ArchiveUse `json:"archive,omitempty"`
	// CordonAtStart is the version number that the server's cordon setting had when the server started.
	CordonAtStart uint64 `json:"cordon_at_start,omitempty"`
	// Retained has what the projects retain on the server, by their ids.
	Retained map[string]client.ProjectRetained `json:"retained,omitempty"`
}

// Word is one server's view of a volume: a client.VolumeStatus without the details.
type Word struct {
	Name        string                    `json:"name"`
	UUID        string                    `json:"uuid"`
	SizeBytes   int64                     `json:"size_bytes,omitempty"`
	Role        string                    `json:"role"`
	State       client.VolumeState        `json:"state"`
	Away        Elsewhere                 `json:"away,omitzero"`
	Epoch       string                    `json:"epoch"`
	Master      string                    `json:"master,omitempty"`
	InSync      []string                  `json:"in_sync"`
	Roster      []client.MemberStatus     `json:"roster"`
	Label       string                    `json:"label,omitempty"`
	Shared      bool                      `json:"shared,omitempty"`
	Holder      string                    `json:"holder,omitempty"`
	Slowest     *client.ServerWait        `json:"slowest,omitempty"`
	Lags        []client.ServerLag        `json:"lags,omitempty"`
	Resync      *client.ResyncStatus      `json:"resync,omitempty"`
	Scrub       *client.ScrubStatus       `json:"scrub,omitempty"`
	Quarantines []client.QuarantineStatus `json:"quarantines,omitempty"`
	Archive     *client.ArchiveStatus     `json:"archive,omitempty"` // nil unless this server speaks for the archive; see ofSender
	ArchiveLate bool                      `json:"archive_late,omitempty"`
	Standby     *client.StandbyStatus     `json:"standby,omitempty"`
	Limits      *client.LimitStatus       `json:"limits,omitempty"`
	Served      client.ServedStatus       `json:"served"`
	Move        *client.CopyMove          `json:"move,omitempty"`
	Follow      Following                 `json:"follow,omitzero"`
	Disk        *client.CopyDisk          `json:"disk,omitempty"`
	Placement   *client.Placement         `json:"placement,omitempty"`
	OnDegraded  string                    `json:"on_degraded,omitempty"`

	DefaultPolicy bool     `json:"default_policy,omitempty"`
	HolderHosts   []string `json:"holder_hosts,omitempty"`
}

// Elsewhere holds a server's findings about a volume, worded for a reader on another server: they name the server
// instead of saying "this server".
type Elsewhere struct {
	Findings finding.List `json:"findings,omitempty"`
}

// Of builds a server's report from its status. Fields that the status lacks stay zero; Served has only the
// connection count.
func Of(st *client.Status) Report {
	r := Report{Server: client.ServerStatus{Server: st.Server, Answers: true, Version: st.Version, Volumes: len(st.Volumes), Certificates: st.Certificates},
		Volumes: make([]Word, len(st.Volumes))}
	for i := range st.Volumes {
		r.Volumes[i] = word(&st.Volumes[i], st.Server)
		if st.Volumes[i].Role == "master" {
			r.Server.Leads++
		}
	}
	return r
}

func word(v *client.VolumeStatus, server string) Word {
	return Word{
		Name: v.Name, UUID: v.UUID, SizeBytes: v.SizeBytes, Role: v.Role, State: v.State,
		Epoch: v.Epoch, Master: v.Master, InSync: v.InSync, Roster: v.Roster, Shared: v.Shared, Holder: v.Holder, Label: v.Label,
		Slowest: slowest(v, server), Lags: lags(v), Resync: v.Resync, Scrub: v.Scrub, Quarantines: v.Quarantines, ArchiveLate: v.Archive != nil && v.Archive.Late,
		Served: client.ServedStatus{Server: server, Clients: len(v.Clients)}, Move: v.Move, Limits: v.Limits, Disk: v.Disk, Placement: v.Placement,
		Archive: ofSender(v.Archive), Standby: v.Standby, OnDegraded: v.OnDegraded, DefaultPolicy: v.DefaultPolicy,
		HolderHosts: holderHosts(v),
	}
}

// holderHosts returns the hosts from which a client with the holder's name is connected to one server for writing.
func holderHosts(v *client.VolumeStatus) (hosts []string) {
	for _, c := range v.Clients {
		if c.Identity == v.Holder && !c.ReadOnly && c.Host != "" && !slices.Contains(hosts, c.Host) {
			hosts = append(hosts, c.Host)
		}
	}
	return hosts
}

// ofSender returns the archive status a if the reporting server is the one that sends the volume to the archive, and
// otherwise nil. A volume that was never written, or is not archived, has no sender, so the status from any server is
// kept.
func ofSender(a *client.ArchiveStatus) *client.ArchiveStatus {
	if a == nil || !a.Sends && !a.Unused && a.LeftOut == "" {
		return nil
	}
	return a
}

// lags returns the servers that lack records, as the master sees them.
func lags(v *client.VolumeStatus) (list []client.ServerLag) {
	for _, p := range v.Peers {
		if v.Role == "master" && p.LagRecords > 0 && p.State != "down" {
			list = append(list, client.ServerLag{Server: p.Server, Records: p.LagRecords, Bytes: p.LagBytes, Seconds: p.LagSeconds})
		}
	}
	return list
}

// slowest returns the server that writes waited for longest, or nil unless v is the master's status.
func slowest(v *client.VolumeStatus, self string) (most *client.ServerWait) {
	one := func(server string, w *client.WaitStatus) {
		if w != nil && (most == nil || w.MedianMilli > most.MedianMilli) {
			most = &client.ServerWait{Server: server, WaitStatus: *w}
		}
	}
	one(self, v.Waits)
	for i := range v.Peers {
		one(v.Peers[i].Server, v.Peers[i].Waits)
	}
	return most
}
