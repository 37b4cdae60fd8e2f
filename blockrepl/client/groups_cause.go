package client

import (
	"slices"
	"strings"
)

// Comes from: Groups. Does: takes a failed disk's error and advice out of the texts of its volumes, since the
// server's entry shows them. Goes to: `blockrepl status` and the web page. The JSON keeps the full texts.

// failedDisk is a disk that its server's entry explains.
type failedDisk struct {
	server string
	*DiskStatus
}

func (s *ClusterStatus) failedDisks() (list []failedDisk) {
	for i := range s.Servers {
		server := &s.Servers[i]
		for j := range server.Disks {
			if d := &server.Disks[j]; d.State == DiskFailed && d.Reason != "" && strings.Contains(server.Reason, d.Reason) {
				list = append(list, failedDisk{server.Server, d})
			}
		}
	}
	return list
}

// affects reports whether the disk is a reason for the state of v.
func (d failedDisk) affects(v *ClusterVolume) bool {
	return strings.Contains("; "+v.Reason, "; "+d.server+": "+d.Reason)
}

// brief returns v, or a copy that only refers to the disks that affect it, and the server of one of those.
func brief(v *ClusterVolume, disks []failedDisk) (_ *ClusterVolume, cause string) {
	for _, d := range disks {
		if !d.affects(v) {
			continue
		}
		v, cause = new(*v), d.server
		others := strings.Split(strings.Replace("; "+v.Reason, "; "+d.server+": "+d.Reason, "", 1), "; ")[1:]
		// The master repeats the error, with the path of each image.
		others = slices.DeleteFunc(others, func(why string) bool { return strings.HasPrefix(why, d.server+" is not in sync: ") })
		v.Reason = strings.Join(slices.Insert(others, 0, "the copy on disk "+d.server+"/"+d.Name+" cannot be used"), "; ")
		// A volume that is only degraded needs nothing but the disk's repair, so an alternative to that goes too.
		if rest, same := strings.CutPrefix(v.Next, d.server+": "+d.Next); same && v.State == StateDegraded && (rest == "" || strings.HasPrefix(rest, "; or ")) {
			v.Next = ""
		}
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
