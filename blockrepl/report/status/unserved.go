package status

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
)

// Comes from: volumes that are on this server's disks but not served. Does: reports each as failed here. Goes
// to: the status, so that the operator does not create an empty volume in its place.

// unserved adds to st, as failed, the selected volumes that are on this server's disks but are not served. It returns
// their findings, worded for other servers.
func (d *Reporter) unserved(st *client.Status, s *selection) (away []finding.List) {
	for _, u := range d.server.Storage().Unserved() {
		if !s.has(u.Name, u.State.UUID.String()) {
			continue
		}
		v := client.VolumeStatus{Name: u.Name, UUID: u.State.UUID.String(), SizeBytes: u.State.Size, Role: "failed", State: client.StateFailed,
			Epoch: u.State.Epoch.String(), Authority: "operator", Clients: []client.ClientStatus{}, InSync: []string{}, Members: []string{},
			Roster: []client.MemberStatus{}, Peers: []client.PeerStatus{}}
		away = append(away, d.setFindings(&v, func(say explain.Speaker) finding.List {
			return finding.List{finding.New(finding.Failed, say.Text("{at}it takes no part: %s", u.Why.Error()),
				finding.Manual(say.Text("{on}copy this file from another server of the volume, and restart this one")))}
		}))
		st.Volumes = append(st.Volumes, v)
	}
	return away
}
