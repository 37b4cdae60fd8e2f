package client

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func troubled(name, reason string, away ...string) ClusterVolume {
	v := ClusterVolume{Name: name, State: StateDegraded, Reason: reason, Next: "start it; or: blockrepl volume member exclude " + name + " c"}
	for _, id := range []string{"a", "b", "c"} {
		v.Roster = append(v.Roster, MemberStatus{Server: id, InSync: !slices.Contains(away, id)})
	}
	return v
}

func TestGroupsReportASharedProblemOnce(t *testing.T) {
	s := ClusterStatus{ClusterVolumes: []ClusterVolume{
		{Name: "fine", State: StateHealthy},
		troubled("disk10", "it lacks 7 records", "c"), troubled("disk2", "it lacks 9 records", "c"),
		troubled("other", "it lacks 9 records", "b"), // one that is missing elsewhere is another trouble
		troubled("x", "no answer", "c"), troubled("y", "no answer", "c"),
		{Name: "split", State: StateSplitBrain, Reason: "two masters"},
	}}
	var got []string
	for _, g := range s.Groups(false) {
		var names []string
		for _, v := range g.Volumes {
			names = append(names, v.Name)
		}
		got = append(got, fmt.Sprintf("%s: %s; %s", strings.Join(names, " "), g.Reason, g.Next))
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
	s := ClusterStatus{ClusterVolumes: []ClusterVolume{{Name: "a", State: StateHealthy}, {Name: "b", State: StateHealthy, Served: []ServedStatus{{Clients: 1}}}}}
	for idleLast, want := range map[bool]string{false: "a", true: "b"} {
		if g := s.Groups(idleLast); len(g) != 1 || g[0].Volumes[0].Name != want {
			t.Errorf("idle last %t: %+v", idleLast, g)
		}
	}
}

func TestNamesSortInNaturalOrder(t *testing.T) {
	want := strings.Fields("a a1 a2 a02b a10 a10b a11 b vol vol-1 vol-1-9 vol-1-10 vol0")
	got := slices.Sorted(slices.Values(want))
	slices.SortStableFunc(got, ByNumber)
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRatesCountOnlyPreviouslySeenServers(t *testing.T) {
	at := func(served ...ServedStatus) *ClusterStatus {
		return &ClusterStatus{ClusterVolumes: []ClusterVolume{{Name: "vol0", Served: served}}}
	}
	before := at(ServedStatus{Server: "a", Writes: 100, Reads: 10, WrittenBytes: 1 << 20}, ServedStatus{Server: "b", Writes: 5000})
	for _, tt := range []struct {
		name        string
		before, now *ClusterStatus
		want        map[string]Rate
	}{
		{"the first answer", nil, before, map[string]Rate{}},
		{"two servers", before, at(ServedStatus{Server: "a", Writes: 300, Reads: 30, ReadBytes: 2 << 20, WrittenBytes: 3 << 20}, ServedStatus{Server: "b", Writes: 5002}),
			map[string]Rate{"vol0": {Writes: 101, Reads: 10, WrittenBytes: 1 << 20, ReadBytes: 1 << 20}}},
		{"a restarted one", before, at(ServedStatus{Server: "a", Writes: 300, Reads: 10, WrittenBytes: 1 << 20}, ServedStatus{Server: "b", Writes: 7}),
			map[string]Rate{"vol0": {Writes: 100}}},
		{"one that was away", before, at(ServedStatus{Server: "c", Writes: 1 << 40}), map[string]Rate{}},
	} {
		if got := tt.now.RatesSince(tt.before, 2*time.Second); fmt.Sprint(got) != fmt.Sprint(tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}
