package overview

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Outage is a volume whose writes would wait if some servers stopped.
type Outage struct {
	Volume string
	Why    string
	// Missing lists its other members that count as stopped.
	Missing []string
}

// Outages returns the volumes that cannot serve without the running servers among leaving. It counts on no server
// that is in maintenance, because that may stop at any moment.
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
	return list
}

// outageOf leaves Why empty if the volume can do without the servers that leave.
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
		o.Why = "it has on_degraded=suspend, and so waits for every copy"
	case losesVote && v.OnDegraded != "continue" && votesLeft <= votes/2:
		o.Why = fmt.Sprintf("only %d of its %d votes would be left", votesLeft, votes)
	}
	return o
}
