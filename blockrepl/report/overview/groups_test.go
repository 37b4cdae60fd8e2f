package overview

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

func troubled(name, reason string, away ...string) client.ClusterVolume {
	v := client.ClusterVolume{Name: name, State: client.StateDegraded}
	finding.SetVolume(&v, finding.List{finding.New(finding.Degraded, reason, finding.Advise("start it; or: %v", finding.Run("volume member exclude", name, "c")))})
	for _, id := range []string{"a", "b", "c"} {
		v.Roster = append(v.Roster, client.MemberStatus{Server: id, InSync: !slices.Contains(away, id)})
	}
	return v
}

func TestGroupsReportASharedProblemOnce(t *testing.T) {
	s := client.ClusterStatus{ClusterVolumes: []client.ClusterVolume{
		{Name: "fine", State: client.StateHealthy},
		troubled("disk10", "it lacks 7 records", "c"), troubled("disk2", "it lacks 9 records", "c"),
		troubled("other", "it lacks 9 records", "b"), // one that is missing elsewhere is another trouble
		troubled("x", "no answer", "c"), troubled("y", "no answer", "c"),
		{Name: "split", State: client.StateSplitBrain, Reason: "two masters"},
	}}
	var got []string
	for _, g := range Groups(&s, false) {
		var names []string
		for _, v := range g.Volumes {
			names = append(names, v.Name)
		}
		got = append(got, fmt.Sprintf("%s: %s; %s", strings.Join(names, " "), g.Reason, g.Next.Text))
	}
	want := []string{
		"split: two masters; ",
		"other: it lacks 9 records; start it; or: blockrepl volume member exclude other c",
		"disk2 disk10: disk2, and the other 1 likewise: it lacks 9 records; start it; or: blockrepl volume member exclude VOLUME c",
		"x y: both: no answer; start it; or: blockrepl volume member exclude VOLUME c",
		"fine: ; ",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestGroupsListUnusedVolumesLast(t *testing.T) {
	s := client.ClusterStatus{ClusterVolumes: []client.ClusterVolume{{Name: "a", State: client.StateHealthy}, {Name: "b", State: client.StateHealthy, Served: []client.ServedStatus{{Clients: 1}}}}}
	for idleLast, want := range map[bool]string{false: "a", true: "b"} {
		if g := Groups(&s, idleLast); len(g) != 1 || g[0].Volumes[0].Name != want {
			t.Errorf("idle last %t: %+v", idleLast, g)
		}
	}
}

func TestGroupKeepsTheNamesOfOtherVolumesInItsAdvice(t *testing.T) {
	v := client.ClusterVolume{Name: "db"}
	finding.SetVolume(&v, finding.List{{Next: finding.Join("; ", finding.Run("snapshot rollback", "db@x"), finding.Run("volume remove", "db-old"))}})
	if got, want := generalAdvice(&v).Text, "blockrepl snapshot rollback VOLUME@x; blockrepl volume remove db-old"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
