package overview

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestOutagesFollowThePolicy(t *testing.T) {
	for _, tt := range []struct {
		policy string
		// A member is a copy in sync, a lagging copy, a witness, or an async copy. The first server leaves.
		members, servers string // a server is up, down, or in maintenance
		want             string
	}{
		{"majority", "ccc", "uuu", ""},
		{"majority", "ccl", "uud", "1 of its 3 votes"},
		{"majority", "ccc", "uud", "1 of its 3 votes"},
		{"majority", "ccc", "uum", "1 of its 3 votes"},
		{"majority", "ccl", "uuu", ""},
		{"majority", "clw", "uuu", "no copy in sync"},
		{"majority", "wcl", "uud", "1 of its 3 votes"},
		{"majority", "ccccl", "uuuud", ""},
		{"majority", "cccl", "uuud", "2 of its 4 votes"},
		{"majority", "accl", "uuud", ""},
		{"majority", "ccl", "dud", ""}, // it has stopped already
		{"suspend", "c", "u", "no copy in sync"},
		{"suspend", "cc", "uu", "on_degraded=suspend"},
		{"suspend", "wcc", "uuu", ""},
		{"continue", "cc", "uu", ""},
		{"continue", "cl", "uu", "no copy in sync"},
		{"continue", "lc", "uu", ""},
	} {
		var s client.ClusterStatus
		v := client.ClusterVolume{Name: "v", OnDegraded: tt.policy}
		for i, member := range tt.members {
			server := client.ServerStatus{Server: string(rune('a' + i)), Answers: tt.servers[i] != 'd'}
			if tt.servers[i] == 'm' {
				server.MaintenanceUntil = time.Unix(1, 0)
			}
			s.Servers = append(s.Servers, server)
			v.Roster = append(v.Roster, client.MemberStatus{Server: server.Server, Votes: member != 'a'})
			v.InSync = appendIf(v.InSync, member == 'c', server.Server)
		}
		s.ClusterVolumes = append(s.ClusterVolumes, v)
		got := Outages(&s, []string{"a"})
		if (len(got) == 0) != (tt.want == "") || len(got) > 0 && !strings.Contains(got[0].Why, tt.want) {
			t.Errorf("%+v: got %+v", tt, got)
		}
	}
}

func TestLastServerWithASnapshotIsAnOutage(t *testing.T) {
	v := client.ClusterVolume{Name: "v", OnDegraded: "continue", InSync: []string{"a", "b"}, Findings: []client.Finding{{OnlyOn: []string{"a"}}},
		Roster: []client.MemberStatus{{Server: "a", Votes: true}, {Server: "b", Votes: true}}}
	s := client.ClusterStatus{Servers: []client.ServerStatus{{Server: "a", Answers: true}, {Server: "b", Answers: true}}, ClusterVolumes: []client.ClusterVolume{v}}
	for server, want := range map[string]int{"a": 1, "b": 0} {
		if got := Outages(&s, []string{server}); len(got) != want {
			t.Errorf("without %s: got %+v, want %d outages", server, got, want)
		}
	}
}
