package commands

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestRestoreAfterALossSaysWhatToTypeFirst(t *testing.T) {
	const remove, retire = "blockrepl volume remove db --no-majority; ", "blockrepl server retire a --no-majority; blockrepl server retire b --no-majority; "
	for _, c := range []struct {
		name, up string // a and b are silent
		state    client.VolumeState
		want     string
	}{
		{"the site has burnt down", "c", client.StateUnreachable, remove + retire},
		{"the volume is given up", "c", "", retire},
		{"half is left", "cd", "", retire},
		{"a majority is left", "cde", client.StateUnreachable, remove},
		{"nothing is in the way", "cde", "", ""},
		{"the volume runs", "c", client.StateHealthy, ""},
	} {
		s := client.ClusterStatus{Servers: []client.ServerStatus{{Server: "a"}, {Server: "b"}, {Server: "door", Door: true}}}
		for _, id := range c.up {
			s.Servers = append(s.Servers, client.ServerStatus{Server: string(id), Answers: true})
		}
		if c.state != "" {
			s.ClusterVolumes = []client.ClusterVolume{{Name: "db", State: c.state}}
		}
		got := ""
		if err := checkLosses(&s, "db"); err != nil {
			got = strings.TrimSuffix(strings.TrimPrefix(asFailure(err).Next, "start a, b; or, if they are gone for good: "), "then repeat this command")
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestRestoreAfterALossGivesUpOtherVolumesOnlyByAFlag(t *testing.T) {
	s := client.ClusterStatus{Servers: []client.ServerStatus{{Server: "a"}, {Server: "b"}, {Server: "c", Answers: true}},
		ClusterVolumes: []client.ClusterVolume{{Name: "web", State: client.StateUnreachable, Roster: []client.MemberStatus{{Server: "a"}}}}}
	const want = "retire a --no-majority --accept-loss; blockrepl server retire b --no-majority; then"
	if next := asFailure(checkLosses(&s, "db")).Next; !strings.Contains(next, want) {
		t.Errorf("got %q, want %q in it", next, want)
	}
}

func TestStatusWithoutAMajorityDeniesNoVolume(t *testing.T) {
	s := statusResponse{ClusterStatus: client.ClusterStatus{Servers: []client.ServerStatus{{Server: "a"}}, Incomplete: "start a"}}
	if text := strings.Join(s.lines(new(page)), "\n"); strings.Contains(text, "no volumes") || !strings.Contains(text, "cannot know all volumes: start a") {
		t.Errorf("the status is %q", text)
	}
	s.volume = "db"
	if err := s.narrow(); err == nil || !strings.Contains(err.Error(), "cannot know whether there is a volume db") {
		t.Errorf("the status of one volume: %v", err)
	}
}
