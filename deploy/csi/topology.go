package main

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	figures "github.com/blockrepl/blockrepl/blockrepl/report/capacity"
	"github.com/container-storage-interface/spec/lib/go/csi"
)

// A node's topology is its server's cluster and place. Every node of a cluster reaches every volume, so a volume's
// topology is only the cluster. The place serves to put the first copy near the pod.

const (
	topologyPrefix = driverName + "/"
	clusterKey     = topologyPrefix + "cluster"
	labelMax       = 63
)

// label maps a word to a valid key or value of a topology, which must end in a letter or digit.
func label(word string) string {
	if len(word) <= labelMax && strings.TrimRight(word, "._-") == word {
		return word
	}
	return word[:min(len(word), labelMax-membersLength)] + digest(word, membersLength)
}

func topologyOf(cluster string, place map[string]string) *csi.Topology {
	segments := map[string]string{}
	for key, value := range place {
		segments[topologyPrefix+label(key)] = label(value)
	}
	segments[clusterKey] = label(cluster)
	return &csi.Topology{Segments: segments}
}

// within reports whether the topology t names this cluster, or names none.
func within(cluster string, t *csi.Topology) bool {
	name, ok := t.GetSegments()[clusterKey]
	return !ok || name == label(cluster)
}

// reachable reports whether a volume in this cluster meets the topology requirement r.
func reachable(cluster string, r *csi.TopologyRequirement) bool {
	return len(r.GetRequisite()) == 0 || slices.ContainsFunc(r.GetRequisite(), func(t *csi.Topology) bool { return within(cluster, t) })
}

// preferredPlace returns the segments of the first preferred place in the cluster, or nil.
func preferredPlace(cluster string, r *csi.TopologyRequirement) map[string]string {
	for _, t := range r.GetPreferred() {
		place := maps.Clone(t.GetSegments())
		maps.DeleteFunc(place, func(key, _ string) bool { return key == clusterKey || !strings.HasPrefix(key, topologyPrefix) })
		if within(cluster, t) && len(place) > 0 {
			return place
		}
	}
	return nil
}

func (p *parameters) wish() figures.Wish {
	return figures.Wish{Copies: p.copies, Tags: p.tags(), Apart: p.apart()}
}

// moveNear changes the servers' planned placement of a new volume so that the first copy, the master, is at place. If
// no planned copy is there, the emptiest server at place replaces the planned copy that is closest to it, which keeps
// the copies spread out. If a witness is closer than any copy, the server of the last copy gives up its copy and
// replaces that witness. moveNear returns no servers if no server at place can take a copy.
func moveNear(plan *client.CreateReport, s *clusterState, p *parameters, place map[string]string) (servers, witnesses []string) {
	var best *client.ServerStatus
	for i := range s.Servers {
		server := &s.Servers[i]
		if !contains(topologyOf(s.Cluster, server.Place).Segments, place) {
			continue
		}
		if at := slices.Index(plan.Servers, server.Server); at >= 0 {
			return replace(plan.Servers, at, server.Server), plan.Witnesses
		}
		if most := figures.LargestOn(server, p.wish()); most >= plan.SizeBytes && (best == nil || most > figures.LargestOn(best, p.wish())) {
			best = server
		}
	}
	if best == nil {
		return nil, nil
	}
	closeness := func(id string) (n int) {
		for _, key := range []string{p.apart(), "zone", "rack"} { // from the most significant place key to the least
			n *= 2
			if key != "" && s.server(id).Place[key] == best.Place[key] {
				n++
			}
		}
		return n
	}
	closest := slices.MaxFunc(plan.Servers, func(a, b string) int { return cmp.Compare(closeness(a), closeness(b)) })
	at := slices.Index(plan.Servers, closest)
	witnesses = slices.Clone(plan.Witnesses)
	if w := slices.IndexFunc(witnesses, func(id string) bool { return id == best.Server || closeness(id) > closeness(closest) }); w >= 0 {
		at = len(plan.Servers) - 1
		witnesses[w] = plan.Servers[at]
	}
	return replace(plan.Servers, at, best.Server), witnesses
}

// cloneMembers returns the members of source as the members for its clone, or nil unless all of them suit the storage
// class. The first server becomes the master. If a place is preferred, a copy must be there, and comes first. Otherwise
// the server that is master of the fewest volumes comes first.
func cloneMembers(source *client.ClusterVolume, s *clusterState, p *parameters, place map[string]string) (servers, witnesses []string) {
	var labels []string
	for _, m := range source.Roster {
		server := s.server(m.Server)
		label := server.Place[p.apart()]
		switch {
		case m.Role == client.RoleAsync:
			continue
		case !server.Answers || server.Draining || server.Closed() || p.apart() != "" && (label == "" || slices.Contains(labels, label)):
			return nil, nil
		case m.Role == client.RoleWitness:
			witnesses = append(witnesses, m.Server)
		case !figures.Suits(&server, p.wish()):
			return nil, nil
		default:
			servers = append(servers, m.Server)
		}
		labels = append(labels, label)
	}
	if len(servers) != cmp.Or(p.copies, 3) || (len(witnesses) == 1) != (len(servers) == 2) {
		return nil, nil
	}
	rank := func(id string) int {
		if place != nil && contains(topologyOf(s.Cluster, s.server(id).Place).Segments, place) {
			return -1
		}
		return s.server(id).Leads
	}
	// Break ties at random, because claims come in bursts and would all get the same master.
	rand.Shuffle(len(servers), func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })
	slices.SortStableFunc(servers, func(a, b string) int { return cmp.Compare(rank(a), rank(b)) })
	if place != nil && rank(servers[0]) >= 0 {
		return nil, nil
	}
	return servers, witnesses
}

func contains(all, some map[string]string) bool {
	for key, value := range some {
		if all[key] != value {
			return false
		}
	}
	return true
}

// replace returns first, followed by the servers other than the one at i.
func replace(servers []string, i int, first string) []string {
	return slices.Concat([]string{first}, servers[:i], servers[i+1:])
}

// capacity returns the bytes that new volumes could hold together, and the size of the largest one.
func capacity(servers []client.ServerStatus, p *parameters) (total, largest int64) {
	o := figures.OfferOf(servers, p.wish())
	return o.AvailableBytes, min(sizeMax, o.LargestBytes)
}
