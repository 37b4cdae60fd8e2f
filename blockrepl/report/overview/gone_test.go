package overview

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestAdviceForADeadServerFitsItsVolumes(t *testing.T) {
	const heal = "blockrepl server heal c --all-volumes; then: blockrepl server retire c"
	for _, c := range []struct{ members, inSync, want string }{
		{"a b", "a b", "if it is gone for good: blockrepl server retire c"},
		{"a c", "a", "if it is gone for good: " + heal},
		{"a b c", "a b", "if it is gone for good, replace its machine: blockrepl server invite c ADDRESS; if it is gone for good and gets no new machine, add a server, and: " + heal},
		{"a c", "c", "the server has the only current copy of v"},
		{"a c", "a c", "if it is gone for good, first follow the advice for volume v, which waits for it"},
	} {
		v := client.ClusterVolume{Name: "v", InSync: strings.Fields(c.inSync)}
		if strings.Contains(c.inSync, "c") {
			v.State = client.StateSuspended
		}
		for id := range strings.FieldsSeq(c.members) {
			v.Roster = append(v.Roster, client.MemberStatus{Server: id})
		}
		s := client.ClusterStatus{ClusterVolumes: []client.ClusterVolume{v},
			Servers: []client.ServerStatus{{Server: "a", Answers: true}, {Server: "b", Answers: true}, {Server: "c"}, {Server: "d", Answers: true, Door: true}}}
		if got := IfGone(&s, "c").Text; got != c.want {
			t.Errorf("members %s, in sync %s: %q, want %q", c.members, c.inSync, got, c.want)
		}
	}
}

func TestAdviceEndsADrainThatLeavesNoSpare(t *testing.T) {
	s := client.ClusterStatus{
		ClusterVolumes: []client.ClusterVolume{{Name: "v", InSync: []string{"a"}, Roster: []client.MemberStatus{{Server: "a"}, {Server: "c"}}}},
		Servers:        []client.ServerStatus{{Server: "a", Answers: true, Draining: true}, {Server: "b", Answers: true, Draining: true}, {Server: "c"}},
	}
	const want = "if it is gone for good, end a drain: blockrepl server undrain b; then: blockrepl server heal c --all-volumes; then: blockrepl server retire c"
	if got := IfGone(&s, "c").Text; !strings.HasPrefix(got, want) {
		t.Errorf("%q does not begin with %q", got, want)
	}
	wide := client.ClusterVolume{Name: "wide", InSync: []string{"a"}, Roster: []client.MemberStatus{{Server: "a"}, {Server: "b"}, {Server: "c"}}}
	s.ClusterVolumes = append([]client.ClusterVolume{wide}, s.ClusterVolumes...)
	if got := IfGone(&s, "c").Text; !strings.Contains(got, "add a server") {
		t.Errorf("no server can take all volumes, but the advice is %q", got)
	}
}
