package overview

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestKnownVolumeThatNoServerReportsIsUnreachable(t *testing.T) {
	servers := []client.ServerStatus{{Server: "a", Answers: true}, {Server: "b"}, {Server: "r"}, {Server: "p", Linked: true}}
	for _, c := range []struct {
		name, member string
		reported     []client.ClusterVolume
		state        client.VolumeState
		says         string
	}{
		{"its server is away", "b", nil, client.StateUnreachable, "no answer from b | start b; if its data is lost for good: blockrepl volume remove db --no-majority"},
		{"its server is revoked", "r", nil, client.StateUnreachable, "the link to r is refused | repair the refused link to r"},
		{"its server is empty", "a", nil, client.StateUnreachable, "missing from the data directory of a | restart a with the data disk mounted"},
		{"its server is retired", "z", nil, client.StateUnreachable, "has retired z | if its data"},
		{"a table awaits its creation", "a", []client.ClusterVolume{{Name: "db", UUID: "2", Epoch: "0", State: client.StateSuspended}}, client.StateUnreachable, "of a"},
		{"its copy has failed", "a", []client.ClusterVolume{{Name: "db", State: client.StateFailed}}, client.StateFailed, ""},
		{"it was renamed just now", "a", []client.ClusterVolume{{Name: "new", UUID: "1", State: client.StateHealthy}}, client.StateHealthy, ""},
		{"its server takes no requests", "p", nil, "", ""},
	} {
		s := client.ClusterStatus{Servers: servers, ClusterVolumes: c.reported}
		AddUnreachable(&s, []Known{{Name: "db", UUID: "1", Refused: []string{"r"}, Members: []client.MemberStatus{{Server: c.member}}}})
		switch got := s.ClusterVolumes; {
		case c.state == "" && len(got) == 0:
		case len(got) != 1 || got[0].UUID != "1" || got[0].State != c.state || !strings.Contains(got[0].Reason+" | "+got[0].Next, c.says):
			t.Errorf("%s: got %+v, want one volume that is %s with %q", c.name, got, c.state, c.says)
		}
	}
}
