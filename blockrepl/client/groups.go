package client

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Comes from: ClusterStatus. Does: groups volumes with the same problem, worst first. Goes to: `blockrepl
// status` and the web page.

// VolumeGroup is a set of volumes with the same state and the same problem, if any.
type VolumeGroup struct {
	Volumes []*ClusterVolume // in natural order of their names: disk2 before disk10
	// Reason and Next apply to the whole group. If it has several volumes, commands show VOLUME instead of a
	// name.
	Reason, Next string
	// Cause is the server whose failed disk affects the volumes, or "". Only that server's Reason and Next explain
	// the disk; the texts here and in Volumes refer to it.
	Cause string
}

// statesWorstFirst orders the states, the worst first.
var statesWorstFirst = []VolumeState{StateSplitBrain, StateUnreachable, StateFailed, StateSuspended, StateDiverged,
	StateDegraded, StateResyncing, StateCatchingUp, StateHealthy}

// Groups returns all volumes in groups, worst first. With idleLast, volumes without clients come last in
// their group.
func (s *ClusterStatus) Groups(idleLast bool) (groups []VolumeGroup) {
	type entry struct {
		*ClusterVolume
		rank       int
		problemKey string
		idle       int
		cause      string
	}
	list := make([]entry, len(s.ClusterVolumes))
	disks := s.failedDisks()
	for i := range s.ClusterVolumes {
		v, cause := shortenDiskReasons(&s.ClusterVolumes[i], disks)
		list[i] = entry{ClusterVolume: v, rank: 2 * slices.Index(statesWorstFirst, v.State), problemKey: problemKey(v), cause: cause}
		if v.Reason == "" {
			list[i].rank++
		}
		if idleLast && v.Clients() == 0 {
			list[i].idle = 1
		}
	}
	slices.SortStableFunc(list, func(a, b entry) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), strings.Compare(a.problemKey, b.problemKey), cmp.Compare(a.idle, b.idle), ByNumber(a.Name, b.Name))
	})
	for i, e := range list {
		if i == 0 || list[i-1].rank != e.rank || list[i-1].problemKey != e.problemKey {
			groups = append(groups, VolumeGroup{Cause: e.cause})
		}
		g := &groups[len(groups)-1]
		g.Volumes = append(g.Volumes, e.ClusterVolume)
	}
	for i := range groups {
		groups[i].explain()
	}
	return groups
}

// explain sets the group's Reason and Next.
func (g *VolumeGroup) explain() {
	v := g.Volumes[0]
	n := len(g.Volumes)
	g.Reason = v.Reason
	g.Next = v.Next
	if n == 1 {
		return
	}
	g.Next = generalAdvice(v)
	switch {
	case slices.ContainsFunc(g.Volumes, func(o *ClusterVolume) bool { return o.Reason != v.Reason }):
		g.Reason = fmt.Sprintf("%s, and the other %d likewise: %s", v.Name, n-1, v.Reason)
	case v.Reason == "":
	case n == 2:
		g.Reason = "both: " + v.Reason
	default:
		g.Reason = fmt.Sprintf("all %d: %s", n, v.Reason)
	}
}

// ByNumber compares names in natural order: disk2 before disk10.
func ByNumber(a, b string) int {
	digits := func(s string) int { return len(s) - len(strings.TrimLeft(s, "0123456789")) }
	for a != "" && b != "" {
		m := digits(a)
		n := digits(b)
		if m > 0 && n > 0 {
			x := strings.TrimLeft(a[:m], "0")
			y := strings.TrimLeft(b[:n], "0")
			if c := cmp.Or(cmp.Compare(len(x), len(y)), strings.Compare(x, y)); c != 0 {
				return c
			}
			a = a[m:]
			b = b[n:]
			continue
		}
		if a[0] != b[0] {
			return cmp.Compare(a[0], b[0])
		}
		a = a[1:]
		b = b[1:]
	}
	return cmp.Compare(len(a), len(b))
}

var figure = regexp.MustCompile(`\b([0-9]+(\.[0-9]+)*(ms|µs|[smhd]|\b))+`)

// problemKey returns a key that is equal for volumes with the same problem. It ignores volume names and numbers,
// but not which servers are missing.
func problemKey(v *ClusterVolume) string {
	if v.Reason == "" {
		return ""
	}
	var missing []string
	for _, m := range v.Roster {
		if !m.InSync {
			missing = append(missing, m.Server)
		}
	}
	return fmt.Sprint(missing, figure.ReplaceAllString(v.Reason+"\n"+generalAdvice(v), "#"))
}

// generalAdvice returns v.Next with the volume's name in commands replaced by VOLUME.
func generalAdvice(v *ClusterVolume) string {
	command := regexp.MustCompile(`(blockrepl [a-z]+(?: [a-z]+){0,2}) ` + regexp.QuoteMeta(v.Name) + `\b`)
	return command.ReplaceAllString(v.Next, "$1 VOLUME")
}
