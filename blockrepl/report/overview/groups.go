package overview

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: the cluster's status. Does: groups volumes with the same problem, worst first. Goes to: `blockrepl
// status` and the web page.

// VolumeGroup is a set of volumes with the same state and the same problem, if any.
type VolumeGroup struct {
	Volumes []*client.ClusterVolume // in natural order of their names: disk2 before disk10
	// Reason and Next apply to the whole group. If it has several volumes, commands show VOLUME instead of a
	// name.
	Reason string
	Next   client.Advice
	// Cause is the server whose failed disk affects the volumes, or "". Only that server's Reason and Next explain
	// the disk; the texts here and in Volumes refer to it.
	Cause string
}

// Groups returns all volumes in groups, worst first. With idleLast, volumes without clients come last in
// their group.
func Groups(s *client.ClusterStatus, idleLast bool) (groups []VolumeGroup) {
	type entry struct {
		*client.ClusterVolume
		rank       int
		problemKey string
		idle       int
		cause      string
	}
	list := make([]entry, len(s.ClusterVolumes))
	disks := failedDisks(s)
	for i := range s.ClusterVolumes {
		v, cause := shortenDiskReasons(&s.ClusterVolumes[i], disks)
		list[i] = entry{ClusterVolume: v, rank: 2 * slices.Index(client.VolumeStates, v.State), problemKey: problemKey(v), cause: cause}
		if v.Reason == "" {
			list[i].rank++
		}
		if idleLast && v.Clients() == 0 {
			list[i].idle = 1
		}
	}
	slices.SortStableFunc(list, func(a, b entry) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), strings.Compare(a.problemKey, b.problemKey), cmp.Compare(a.idle, b.idle), client.ByNumber(a.Name, b.Name))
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
	g.Next = NextOf(v)
	if n == 1 {
		return
	}
	g.Next = generalAdvice(v)
	switch {
	case slices.ContainsFunc(g.Volumes, func(o *client.ClusterVolume) bool { return o.Reason != v.Reason }):
		g.Reason = fmt.Sprintf("%s, and the other %d likewise: %s", v.Name, n-1, v.Reason)
	case v.Reason == "":
	case n == 2:
		g.Reason = "both: " + v.Reason
	default:
		g.Reason = fmt.Sprintf("all %d: %s", n, v.Reason)
	}
}

// problemKey returns a key that is equal for volumes with the same problem. It ignores volume names and numbers,
// but not which servers are missing.
func problemKey(v *client.ClusterVolume) string {
	if v.Reason == "" {
		return ""
	}
	var missing []string
	for _, m := range v.Roster {
		if !m.InSync {
			missing = append(missing, m.Server)
		}
	}
	return fmt.Sprint(missing, withoutFigures(v.Reason+"\n"+generalAdvice(v).Text))
}

// NextOf returns the advice that says what to do first about a volume.
func NextOf(v *client.ClusterVolume) client.Advice { return finding.List(v.Findings).Next() }

// generalAdvice returns the advice for v, with VOLUME in place of the volume's name in its steps.
func generalAdvice(v *client.ClusterVolume) client.Advice {
	next := NextOf(v)
	next.Steps = slices.Clone(next.Steps)
	for i, step := range next.Steps {
		if len(step.Arguments) == 0 {
			continue
		}
		// The name may be followed by a snapshot or a uuid.
		if rest, ok := strings.CutPrefix(step.Arguments[0], v.Name); ok && (rest == "" || rest[0] == '@' || rest[0] == '~') {
			next.Steps[i] = finding.Run(step.Operation, slices.Concat([]string{"VOLUME" + rest}, step.Arguments[1:])...).Steps[0]
			next.Text = strings.Replace(next.Text, step.String(), next.Steps[i].String(), 1)
		}
	}
	return next
}

var figure = regexp.MustCompile(`\b([0-9]+(\.[0-9]+)*(ms|µs|[smhd]|\b))+`)

// withoutFigures replaces the numbers and durations in a text, so that texts about the same problem are equal.
func withoutFigures(text string) string { return figure.ReplaceAllLiteralString(text, "#") }
