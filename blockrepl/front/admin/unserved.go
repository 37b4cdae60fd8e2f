package admin

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
)

// Comes from: volumes that are on this server's disks but not served. Does: reports each as failed here. Goes
// to: the status, so that the operator does not create an empty volume in its place.

// unserved adds to st, as failed, the selected volumes that are on this server's disks but are not served. It returns
// their explanations, worded for other servers.
func (d *API) unserved(st *client.Status, s *selection) (words []overview.Words) {
	for _, u := range d.server.Storage().Unserved() {
		if !s.has(u.Name, u.State.UUID.String()) {
			continue
		}
		say := explain.Speaker{Volume: u.Name, Self: d.server.ID(), Passes: d.server.Passes}
		away := say
		away.Away = true
		v := client.VolumeStatus{Name: u.Name, UUID: u.State.UUID.String(), SizeBytes: u.State.Size, Role: "failed", State: client.StateFailed,
			Epoch: u.State.Epoch.String(), Authority: "operator", Clients: []client.ClientStatus{}, InSync: []string{}, Members: []string{},
			Roster: []client.MemberStatus{}, Peers: []client.PeerStatus{}}
		finding.SetCopy(&v, finding.List{whyUnserved(&u, say)})
		st.Volumes = append(st.Volumes, v)
		words = append(words, overview.WordsOf(whyUnserved(&u, away)))
	}
	return words
}

func whyUnserved(u *storage.Unserved, say explain.Speaker) client.Finding {
	return finding.New(finding.Failed, say.Text("{at}it takes no part: %s", u.Why.Error()),
		finding.Manual(say.Text("{on}copy this file from another server of the volume, and restart this one")))
}
