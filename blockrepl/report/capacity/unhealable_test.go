package capacity

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestOptionsThatLeaveNoSpareServerAreNamed(t *testing.T) {
	server := func(id, zone string, tags ...string) client.ServerStatus {
		return client.ServerStatus{Server: id, Answers: true, Place: map[string]string{"zone": zone}, Disks: []client.DiskStatus{{Name: "d", Tags: tags}}}
	}
	members := []client.ServerStatus{server("a", "x", "ssd"), server("b", "y", "ssd")}
	ssd := client.Placement{HealAfterSeconds: 1, Tags: []string{"ssd"}}
	for _, tt := range []struct {
		name   string
		spares []client.ServerStatus
		p      client.Placement
		want   string
	}{
		{"a spare with the tag", []client.ServerStatus{server("c", "x", "ssd")}, ssd, ""},
		{"no spare at all", nil, ssd, ""},
		{"a spare whose disks are unknown", []client.ServerStatus{{Server: "c"}}, ssd, ""},
		{"a spare without the tag", []client.ServerStatus{server("c", "x")}, ssd, "no spare server meets tags=ssd"},
		{"the same with healing off", []client.ServerStatus{server("c", "x")}, client.Placement{Tags: ssd.Tags}, ""},
		{"a mistyped tag", []client.ServerStatus{{Server: "c"}}, client.Placement{Tags: []string{"SSD"}}, "no disk has the tag SSD (in use: ssd)"},
		{"tags of different disks", []client.ServerStatus{server("c", "x", "big")}, client.Placement{Tags: []string{"big", "ssd"}}, "no disk has all of the tags"},
		{"a mistyped label", nil, client.Placement{Apart: "Zone"}, "no server has the label Zone"},
		{"a spare in a third zone", []client.ServerStatus{server("c", "z")}, client.Placement{HealAfterSeconds: 1, Apart: "zone"}, ""},
		{"a spare for one zone only", []client.ServerStatus{server("c", "x")}, client.Placement{HealAfterSeconds: 1, Apart: "zone"}, "no spare server meets apart=zone"},
	} {
		st := client.ClusterStatus{Servers: append(tt.spares, members...)}
		for _, name := range []string{"db", "web"} {
			st.ClusterVolumes = append(st.ClusterVolumes, client.ClusterVolume{Name: name, Placement: &tt.p, Roster: []client.MemberStatus{{Server: "a"}, {Server: "b"}}})
		}
		got := Of(&st).Unhealable
		if tt.want == "" && len(got) > 0 || tt.want != "" && (len(got) != 1 || len(got[0].Volumes) != 2 || !strings.HasPrefix(got[0].Reason, tt.want)) {
			t.Errorf("%s: got %+v, want %q", tt.name, got, tt.want)
		}
	}
}
