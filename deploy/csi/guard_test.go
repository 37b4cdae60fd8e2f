package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestGuardHoldsANodeThatAVolumeNeeds(t *testing.T) {
	// In members, a capital is a copy in sync, w a witness, and any other letter a copy that is behind. Each of the nodes
	// a, b, c and w has its early guard, unless the test names it as bare or late. In want, a capital is a late guard.
	for _, c := range []struct{ name, members, down, leaving, bare, late, want string }{
		{name: "nodes with a part are guarded", members: "ABC", bare: "abc", want: "abc"},
		{name: "a healthy volume lets one go", members: "ABC", leaving: "b", want: "ac"},
		{name: "two go one after the other", members: "ABC", leaving: "bc", want: "ac"},
		{name: "one that is released stays first", members: "ABC", leaving: "ac", bare: "c", want: "ab"},
		{name: "a late guard may follow a finished drain", members: "ABC", leaving: "ac", late: "c", want: "ab"},
		{name: "a released node is needed again", members: "ABC", down: "a", leaving: "c", bare: "c", want: "Cab"},
		{name: "an uncordoned node gets an early guard", members: "ABC", late: "c", want: "abc"},
		{name: "the last copy in sync", members: "Abc", leaving: "a", want: "abc"},
		{name: "a copy that is behind", members: "ABc", leaving: "c", want: "ab"},
		{name: "the only copy", members: "A", leaving: "a", want: "a"},
		{name: "the majority", members: "ABC", down: "a", leaving: "b", want: "abc"},
		{name: "a witness in the majority", members: "ABw", down: "a", leaving: "w", want: "abw"},
		{name: "two copies and a witness", members: "ABw", leaving: "a", want: "bw"},
		{name: "two copies alone", members: "AB", leaving: "ab", want: "b"},
		{name: "a dead node", members: "ABC", down: "a", leaving: "a", want: "bc"},
		{name: "a dead node and an unreachable volume", down: "a", leaving: "ab", want: "a"},
	} {
		s, v := new(clusterState), client.ClusterVolume{Name: "v", State: client.StateUnreachable}
		for id := range strings.SplitSeq(c.members, "") {
			m := client.MemberStatus{Server: strings.ToLower(id), Role: client.RoleCopy, Votes: true, InSync: id == strings.ToUpper(id)}
			if id == "w" {
				m.Role = client.RoleWitness
			}
			v.State, v.Roster = client.StateDegraded, append(v.Roster, m)
		}
		s.ClusterVolumes = []client.ClusterVolume{v}
		var hosts []host
		for id := range strings.SplitSeq("wcba", "") {
			s.Servers = append(s.Servers, client.ServerStatus{Server: id, Answers: !strings.Contains(c.down, id)})
			h := host{node: id, server: id, leaving: strings.Contains(c.leaving, id)}
			if strings.Contains(c.late, id) {
				h.guard = h.lateGuard()
			} else if !strings.Contains(c.bare, id) {
				h.guard = h.earlyGuard()
			}
			hosts = append(hosts, h)
		}
		var got []string
		guards, _ := wantedGuards(s, hosts)
		for name, h := range guards {
			got = append(got, map[string]string{h.earlyGuard(): h.node, h.lateGuard(): strings.ToUpper(h.node)}[name])
		}
		if slices.Sort(got); strings.Join(got, "") != c.want {
			t.Errorf("%s: got guards on %v, want %s", c.name, got, c.want)
		}
	}
}
