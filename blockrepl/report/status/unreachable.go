package status

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/membership"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the directory. Does: adds what no server can report: volumes whose servers are all away, and servers
// that came back empty (rule N5). Goes to: the cluster's status, the list of volumes, and the metrics.

// living returns the selected volumes that are living both in the directory's earlier version before and in its current
// version. A volume that was created or removed meanwhile may rightly be missing from the servers' answers.
func (d *Reporter) living(before *directory.Metadata, s *selection) (list []overview.Known) {
	for _, v := range s.living(d.server.Directory().Metadata()) {
		if was, _ := before.Volume(v.ID); was.State != directory.Living {
			continue
		}
		k := overview.Known{Name: v.Name, UUID: v.ID.String(), SizeBytes: v.Size, Members: []client.MemberStatus{}}
		for _, m := range v.Members {
			k.Members = append(k.Members, client.MemberStatus{Server: m.ID.String(), Role: volume.RoleNames[m.Role]})
			if d.refused(m.ID) {
				k.Refused = append(k.Refused, m.ID.String())
			}
		}
		list = append(list, k)
	}
	return list
}

// addAbsences adds to the result of a poll the unreachable volumes, the servers that came back empty, and the found
// images. before is the directory's version from when the poll began.
func (d *Reporter) addAbsences(s *client.ClusterStatus, before *directory.Metadata, q *reportQuery) {
	overview.AddUnreachable(s, d.living(before, &q.Volumes))
	if q.Brief {
		return
	}
	lost := membership.Lost(d.server.Directory().Metadata())
	for i := range s.Servers {
		if id, err := record.ParseServerID(s.Servers[i].Server); err == nil {
			overview.CameBackEmpty(&s.Servers[i], lost[id])
		}
	}
	overview.AddFound(s)
}

// addUnreachable adds to a list of volumes the living volumes that no server has reported. before is the directory's
// version from when the listing began.
func (d *Reporter) addUnreachable(list *client.VolumeList, before *directory.Metadata, s *selection) {
	listed := map[string]bool{}
	for _, v := range list.Volumes {
		listed[v.UUID] = true
	}
	for _, k := range d.living(before, s) {
		if listed[k.UUID] || slices.ContainsFunc(k.Members, d.notAsked) {
			continue
		}
		neverLed := func(v client.VolumeLine) bool {
			return v.Name == k.Name && v.Master == "" && v.State != client.StateUnreachable
		}
		switch i := slices.IndexFunc(list.Volumes, neverLed); {
		case i < 0:
			list.Volumes = append(list.Volumes, k.Line())
		// The listed volume of that name only awaits its creation, so show the unreachable volume instead.
		case list.Volumes[i].State != client.StateFailed:
			list.Volumes[i] = k.Line()
		}
	}
	sortVolumes(list)
}

// notAsked reports whether a member runs, but cannot be asked because its link lacks TLS.
func (d *Reporter) notAsked(m client.MemberStatus) bool {
	return d.server.Directory().Sees(record.MustServerID(m.Server)).Plain
}

// OutOfReach returns the names of the volumes that neither this server nor a linked server has. It uses only the local
// directory, and asks no peer.
func (d *Reporter) OutOfReach() map[string]bool {
	t := d.server.Directory().Metadata()
	has := func(m directory.Seat) bool {
		e, _ := t.Server(m.ID)
		return d.server.Directory().Sees(m.ID).Linked() && !membership.Lacks(m, e.Incarnation)
	}
	names := map[string]bool{}
	for e := range t.All() {
		if v := e.Volume; v != nil && v.State == directory.Living && d.server.VolumeByID(v.ID) == nil && !slices.ContainsFunc(v.Members, has) {
			names[v.Name] = true
		}
	}
	return names
}
