package client

import (
	"slices"
	"strings"
)

// Comes from: Groups. Does: takes a failed disk's error and advice out of the texts of its volumes, since the
// server's entry shows them. Goes to: `blockrepl status` and the web page. The JSON keeps the full texts.

// Reason is one reason for the state of a volume.
type Reason struct {
	Kind   ReasonKind `json:"kind,omitempty"`   // "" for a reason that has only its text
	Server string     `json:"server,omitempty"` // whose copy it is about
	Disk   string     `json:"disk,omitempty"`   // of that server
	Text   string     `json:"text"`
	Next   string     `json:"next,omitempty"` // the advice for this reason alone
}

// ReasonKind says what a Reason is about. Later releases may add kinds.
type ReasonKind string

// The kinds of reasons.
const (
	ReasonDisk      ReasonKind = "disk"        // the copy's image cannot be opened because of its disk
	ReasonOutOfSync ReasonKind = "out-of-sync" // the master says that the copy is not in sync
)

// failedDisk is a disk that its server's entry explains.
type failedDisk struct {
	server string
	*DiskStatus
}

func (s *ClusterStatus) failedDisks() (list []failedDisk) {
	for i := range s.Servers {
		server := &s.Servers[i]
		for j := range server.Disks {
			if d := &server.Disks[j]; d.State == DiskFailed && d.Reason != "" {
				list = append(list, failedDisk{server.Server, d})
			}
		}
	}
	return list
}

// causes reports whether the reason is this disk.
func (d failedDisk) causes(r Reason) bool {
	return r.Kind == ReasonDisk && r.Server == d.server && r.Disk == d.Name
}

// affects reports whether the disk is a reason for the state of v.
func (d failedDisk) affects(v *ClusterVolume) bool { return slices.ContainsFunc(v.Reasons, d.causes) }

// brief returns v, or a copy that only refers to the disks that affect it, and the server of one of those.
func brief(v *ClusterVolume, disks []failedDisk) (_ *ClusterVolume, cause string) {
	for _, d := range disks {
		if !d.affects(v) {
			continue
		}
		v = new(*v)
		cause = d.server
		reasons := []Reason{{Text: "the copy on disk " + d.server + "/" + d.Name + " cannot be used"}}
		for _, r := range v.Reasons {
			switch {
			case d.causes(r):
				if v.State == StateDegraded && v.Next == r.Next { // the volume needs nothing but the disk's repair
					v.Next = ""
				}
			case r.Kind == ReasonOutOfSync && r.Server == d.server: // the master repeats the error, with the path of each image
			default:
				reasons = append(reasons, r)
			}
		}
		var texts []string
		for _, r := range reasons {
			texts = append(texts, r.Text)
		}
		v.Reasons = reasons
		v.Reason = strings.Join(texts, "; ")
	}
	return v, cause
}

// HurtByDisks returns the names of the volumes that the failed disks of each server affect, in natural order.
func (s *ClusterStatus) HurtByDisks() map[string][]string {
	names := map[string][]string{}
	for _, d := range s.failedDisks() {
		for i := range s.ClusterVolumes {
			if v := &s.ClusterVolumes[i]; d.affects(v) {
				names[d.server] = append(names[d.server], v.Name)
			}
		}
		slices.SortFunc(names[d.server], ByNumber)
	}
	return names
}
