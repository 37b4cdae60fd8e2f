package clusterops

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Of two servers that were gone for good neither could be taken out, since the other one did not answer.
func TestDeadServersCanBeRemoved(t *testing.T) {
	d := record.MustServerID("d")
	for _, tt := range []struct {
		name   string
		away   []string
		member string // of a volume
		force  bool
		want   string
	}{
		{"only it is away", []string{"d"}, "a", false, ""},
		{"another one is away", []string{"c"}, "a", false, "server c does not answer, and may have volumes together with server d: start it first; if it is gone for good, add --no-majority"},
		{"two others are", []string{"b", "c", "d"}, "a", false, "servers b, c do not answer, and may have volumes together with server d: start them first; if they are gone for good, add --no-majority"},
		{"one that keeps the directory is away", []string{"e"}, "a", false, ""},
		{"they are gone", []string{"b", "c", "d"}, "a", true, ""},
		{"a volume needs it", nil, "d", true, "server d has a part in volume vol0: type `blockrepl server drain d` first"},
		{"a volume needs it, and it is away", []string{"d"}, "d", false, "server d has a part in volume vol0: start it and type `blockrepl server drain d` first; " +
			"if it is gone for good: blockrepl server heal d --all-volumes; then: blockrepl server retire d"},
		{"no other can take its place", []string{"a", "b", "c", "e"}, "d", true, "server d has a part in volume vol0: no other server can take its place, so add one with " +
			"`blockrepl server invite` and type `blockrepl server drain d` first; to keep fewer copies instead, see `blockrepl volume member remove --help`"},
	} {
		var s client.ClusterStatus
		for _, id := range []string{"a", "b", "c", "d", "e"} {
			o := client.ServerStatus{Server: id, Answers: true}
			for _, away := range tt.away {
				o.Answers = o.Answers && away != id
			}
			s.Servers = append(s.Servers, o)
		}
		s.ClusterVolumes = []client.ClusterVolume{{Name: "vol0", Roster: []client.MemberStatus{{Server: tt.member}}}}
		got := ""
		_, err := checkNotMember(&s, d, tt.force)
		if err == nil && !tt.force {
			err = checkNoneHidden(&s, d, func(id record.ServerID) bool { return id.String() != "e" })
		}
		if err != nil {
			got = err.Error()
		}
		if got != tt.want {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}
