package overview

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// AccountsFor reports whether s, which was polled from only some servers, has the full status of the volumes whose
// names or uuids are in keys. That is so if the master of each volume has answered and serves it, and all its members
// were asked.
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

// IsMissed reports whether the server is a member of a volume that is unreachable. If so, the advice of IfGone does not
// depend on any other volume.
func IsMissed(s *client.ClusterStatus, server string) bool {
	return slices.ContainsFunc(s.ClusterVolumes, func(v client.ClusterVolume) bool { return v.State == client.StateUnreachable && isMember(&v, server) })
}
