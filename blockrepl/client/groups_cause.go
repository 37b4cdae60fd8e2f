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
	Server string     `json:"server,omitempty"` // the server whose copy the reason is about
	Disk   string     `json:"disk,omitempty"`   // the disk of that server
	Text   string     `json:"text"`             // the reason, for people
	Next   string     `json:"next,omitempty"`   // the advice for this reason alone
}

// ReasonKind says what a Reason is about. Later releases may add kinds.
type ReasonKind string

// The kinds of reasons.
const (
	ReasonDisk      ReasonKind = "disk"        // the copy's image cannot be opened because of its disk
	ReasonOutOfSync ReasonKind = "out-of-sync" // the master says that the copy is not in sync
)

// failedDisk is a failed disk whose error is already shown in its server's status.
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

// causes reports whether r blames this disk.
func (d failedDisk) causes(r Reason) bool {
	return r.Kind == ReasonDisk && r.Server == d.server && r.Disk == d.Name
}

// affects reports whether the disk is a reason for the state of v.
func (d failedDisk) affects(v *ClusterVolume) bool { return slices.ContainsFunc(v.Reasons, d.causes) }

// shortenDiskReasons shortens the reasons of v: for each failed disk that affects v, a short reference replaces the disk's full
// error. It returns a modified copy and the server of one such disk, or v itself if none affects it.
func shortenDiskReasons(v *ClusterVolume, disks []failedDisk) (_ *ClusterVolume, cause string) {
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
				if v.State == StateDegraded && v.Next == r.Next { // drop advice that only repeats the advice for the disk
					v.Next = ""
				}
			case r.Kind == ReasonOutOfSync && r.Server == d.server: // drop this reason, because it repeats the disk's error with the image's path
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

// HurtByDisks returns, by server, the names of the volumes that the server's failed disks affect, in natural order.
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
