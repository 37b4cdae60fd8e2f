package overview

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// AccountsFor reports whether a survey of some servers leaves no doubt about the volumes with these names or uuids: the
// master of each has answered and serves it, and all its members were asked.
func AccountsFor(s *client.ClusterStatus, keys []string) bool {
	asked := map[string]bool{}
	for i := range s.Servers {
		asked[s.Servers[i].Server] = true
	}
	found := map[string]bool{}
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		served := v.Server == v.Master && (v.State == client.StateHealthy || v.State == client.StateDegraded)
		if !served || slices.ContainsFunc(v.Roster, func(m client.MemberStatus) bool { return !asked[m.Server] }) {
			return false
		}
		found[v.Name] = true
		found[v.UUID] = true
	}
	return !slices.ContainsFunc(keys, func(key string) bool { return !found[key] })
}

// IsMissed reports whether a volume is unreachable without the server. IfGone then needs to know no other volume.
func IsMissed(s *client.ClusterStatus, server string) bool {
	return slices.ContainsFunc(s.ClusterVolumes, func(v client.ClusterVolume) bool { return v.State == client.StateUnreachable && isMember(&v, server) })
}
