package overview

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: Groups. Does: takes a failed disk's error and advice out of the texts of its volumes, since the
// server's entry shows them. Goes to: `blockrepl status` and the web page. The JSON keeps the full texts.

// failedDisk is a failed disk whose error is already shown in its server's status.
type failedDisk struct {
	server string
	*client.DiskStatus
}

func failedDisks(s *client.ClusterStatus) (list []failedDisk) {
	for i := range s.Servers {
		server := &s.Servers[i]
		for j := range server.Disks {
			if d := &server.Disks[j]; d.State == client.DiskFailed && d.Reason != "" {
				list = append(list, failedDisk{server.Server, d})
			}
		}
	}
	return list
}

// causes reports whether f blames this disk.
func (d failedDisk) causes(f client.Finding) bool {
	return f.Kind == finding.Disk && f.Server == d.server && f.Disk == d.Name
}

// affects reports whether the disk is a reason for the state of v.
func (d failedDisk) affects(v *client.ClusterVolume) bool {
	return slices.ContainsFunc(v.Findings, d.causes)
}

// shortenDiskReasons shortens the reasons of v: for each failed disk that affects v, a short reference replaces the disk's full
// error. It returns a modified copy and the server of one such disk, or v itself if none affects it.
func shortenDiskReasons(v *client.ClusterVolume, disks []failedDisk) (_ *client.ClusterVolume, cause string) {
	for _, d := range disks {
		if !d.affects(v) {
			continue
		}
		v = new(*v)
		cause = d.server
		next := NextOf(v)
		list := finding.List{finding.New(finding.Disk, "the copy on disk "+d.server+"/"+d.Name+" cannot be used", finding.None)}
		for _, f := range v.Findings {
			switch {
			case d.causes(f):
				if v.State == client.StateDegraded && next.Text == f.Next.Text { // drop advice that only repeats the advice for the disk
					next = finding.None
				}
			case f.Kind == finding.OutOfSync && f.Server == d.server: // drop this reason, because it repeats the disk's error with the image's path
			default:
				list = append(list, f)
			}
		}
		if next.Text == "" {
			list = list.WithoutAdvice()
		}
		finding.SetVolume(v, list.Advised(v.State, next))
	}
	return v, cause
}

// HurtByDisks returns, by server, the names of the volumes that the server's failed disks affect, in natural order.
func HurtByDisks(s *client.ClusterStatus) map[string][]string {
	names := map[string][]string{}
	for _, d := range failedDisks(s) {
		for i := range s.ClusterVolumes {
			if v := &s.ClusterVolumes[i]; d.affects(v) {
				names[d.server] = append(names[d.server], v.Name)
			}
		}
		slices.SortFunc(names[d.server], client.ByNumber)
	}
	return names
}
