package overview

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Outage is a volume whose writes, whose share's clients or whose snapshots would be unavailable if some servers stopped.
type Outage struct {
	Volume string
	Why    string
	// Missing lists the volume's other voting or in-sync members, or the servers of its share's other gateways, that
	// cannot be relied on, because they are stopped or in maintenance.
	Missing []string
}

// Outages returns the volumes whose writes would block if the running servers in leaving stopped. It treats a server in
// maintenance as stopped, because such a server may stop at any moment.
func Outages(s *client.ClusterStatus, leaving []string) (list []Outage) {
	leaves := map[string]bool{}
	stays := map[string]bool{}
	for i := range s.Servers {
		server := &s.Servers[i]
		leaves[server.Server] = server.Runs() && slices.Contains(leaving, server.Server)
		stays[server.Server] = server.Runs() && !server.InMaintenance() && !slices.Contains(leaving, server.Server)
	}
	for i := range s.ClusterVolumes {
		if o := outageOf(&s.ClusterVolumes[i], leaves, stays); o.Why != "" {
			list = append(list, o)
		}
	}
	for i := range s.Shares {
		o := outageOfShare(&s.Shares[i], leaves, stays)
		if o.Why != "" && !slices.ContainsFunc(list, func(other Outage) bool { return other.Volume == o.Volume }) {
			list = append(list, o)
		}
	}
	return list
}

// outageOfShare is like outageOf for a share. A gateway stops with its server.
func outageOfShare(share *client.ShareStatus, leaves, stays map[string]bool) Outage {
	o := Outage{Volume: share.Volume}
	for _, g := range share.Gateways {
		switch {
		case g.Obstacle != "" && g.Name != share.Gateway:
		case stays[g.Server]:
			return Outage{}
		case leaves[g.Server]:
			o.Why = "no gateway would be left that can serve its share"
		default:
			o.Missing = append(o.Missing, g.Server)
		}
	}
	return o
}

// outageOf says why writes to v would block if the servers in leaves stopped and only those in stays kept running. Why
// is empty if the volume would continue.
func outageOf(v *client.ClusterVolume, leaves, stays map[string]bool) Outage {
	o := Outage{Volume: v.Name}
	var votes, votesLeft, copiesLeft int
	var losesVote, losesCopy bool
	for _, m := range v.Roster {
		inSync := slices.Contains(v.InSync, m.Server)
		votes += count(m.Votes)
		votesLeft += count(m.Votes && stays[m.Server])
		copiesLeft += count(inSync && stays[m.Server])
		losesVote = losesVote || m.Votes && leaves[m.Server]
		losesCopy = losesCopy || inSync && leaves[m.Server]
		o.Missing = appendIf(o.Missing, (m.Votes || inSync) && !stays[m.Server] && !leaves[m.Server], m.Server)
	}
	switch {
	case losesCopy && copiesLeft == 0:
		o.Why = "no copy in sync would be left"
	case losesCopy && v.OnDegraded == "suspend":
		o.Why = "the volume has on_degraded=suspend, and so waits for every copy"
	case losesVote && v.OnDegraded != "continue" && votesLeft <= votes/2:
		o.Why = fmt.Sprintf("only %d of its %d votes would be left", votesLeft, votes)
	case slices.ContainsFunc(LastWithSnapshots(v), func(server string) bool { return leaves[server] }):
		o.Why = "the other copies have yet to fetch its snapshots"
	}
	return o
}

// LastWithSnapshots returns the servers that have, or may have, the only content of a snapshot that a copy of v lacks.
func LastWithSnapshots(v *client.ClusterVolume) (servers []string) {
	for _, f := range v.Findings {
		servers = append(servers, f.OnlyOn...)
	}
	return servers
}
