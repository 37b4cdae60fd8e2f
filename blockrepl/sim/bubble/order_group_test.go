package bubble

import (
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// In a cluster with grouped=true, the first volumes form a named group. The plan must neither remove nor restore them.

const (
	groupName = "machine"
	groupSize = 2
)

func init() {
	kinds["by-group"] = kind{wait: (*trial).typeByGroup, variants: []string{"snapshot", "rollback", "rollback", "clone"}, needs: isGrouped}
	kinds["schedule"] = kind{wait: (*trial).scheduleGroup, needs: isGrouped}
}

func isGrouped(s *setup) bool { return s.grouped }

func groupedCluster(d *dealer) {
	d.grouped = true
	d.size(3+d.IntN(2), d.IntN(2), 0).slow().create(slices.Repeat([]string{"grouped"}, groupSize)...)
	d.add(action{do: "calm"})
	d.add(action{do: "schedule"})
}

// byGroup strikes during a command that names the group.
func byGroup(d *dealer) {
	d.add(action{do: "by-group", after: d.about(peerTimeout), how: d.oneOf(beside, beside, interrupted, "")})
	d.add(action{do: d.fault(), after: d.about(20 * d.delay), at: d.anyone(), lasts: d.about(3 * peerTimeout)})
}

// members returns the volumes of the group, or nil unless commands can name them all.
func (t *trial) members() []*ledger {
	t.guard.Lock()
	defer t.guard.Unlock()
	if len(t.ledgers) < groupSize || slices.ContainsFunc(t.ledgers[:groupSize], func(v *ledger) bool { return t.nameOf(v) == "" }) {
		return nil
	}
	return t.ledgers[:groupSize]
}

// typeByGroup types a command with the group's name. It is no kind of command, because the clusters of `pairs` have no group.
func (t *trial) typeByGroup(s *scene) {
	t.vigil()
	t.typeOrder(kind{command: (*trial).groupOrder}, s)
	t.quiet = false
	t.since++
}

func (t *trial) groupOrder(s *scene) *order {
	members := t.members()
	if members == nil {
		return nil
	}
	if s.with == "snapshot" {
		return t.takes(members, []string{"group:" + groupName}, present)
	}
	common := locked(t, func() []*takenSnapshot {
		return slices.DeleteFunc(members[0].sortedSnapshots(), func(o *takenSnapshot) bool {
			return slices.ContainsFunc(members, func(v *ledger) bool {
				own := v.snapshots[o.name]
				return own == nil || own.state.is(absent) || !own.ended || own.group != nil
			})
		})
	})
	if len(common) == 0 {
		return nil
	}
	name := common[s.rng.IntN(len(common))].name
	at, clone := "group:"+groupName+"@"+name, fmt.Sprint("copy", locked(t, t.tick))
	var parts []*order
	for _, v := range members {
		of := locked(t, func() *capture { return v.snapshots[name].capture })
		if s.with == "clone" {
			to := clone + "-" + locked(t, func() string { return v.name.now[0] })
			parts = append(parts, &order{line: "volume clone " + at + " " + clone, begin: t.bears(to, func() *capture { return of }, habit(s.n)%habits)})
		} else if o := t.goBack(v, at, of); o != nil {
			parts = append(parts, o)
		}
	}
	o := together(parts)
	if len(parts) < len(members) {
		t.with(o.finally)
		return nil
	}
	o.line, o.mustWork = parts[0].line, locked(t, func() bool { return members[0].snapshots[name].state.is(present) })
	return o
}

// together returns an order without a line, which has the effects of all parts.
func together(parts []*order) *order {
	o := &order{once: true}
	o.begin = func() func(outcome, answer) {
		var ends []func(outcome, answer)
		for _, p := range parts {
			ends = append(ends, p.begin())
		}
		return func(result outcome, a answer) {
			for _, end := range ends {
				end(result, a)
			}
		}
	}
	o.finally = func() {
		for _, p := range parts {
			if p.finally != nil {
				p.finally()
			}
		}
	}
	return o
}

// scheduleGroup gives the last volume of the group a schedule, and enters the first snapshot in the ledgers of all. The
// next audit demands that each has it, and that they show one instant.
func (t *trial) scheduleGroup(*scene) {
	members := t.members()
	if members == nil || !t.quiet {
		return
	}
	var group []*takenSnapshot
	t.with(func() {
		t.hurryUp(true)
		for _, v := range members {
			group = append(group, &takenSnapshot{state: known(present), capture: v.capture()})
		}
	})
	last := members[len(members)-1]
	if a, result := t.typeLine(t.desk(), "volume set "+last.name.now[0]+" snapshots=hourly:2", patienceMax); result != done {
		t.fatalf("the group gets no schedule: %s", a.stderr)
	}
	var name string
	t.insist(func(status *client.ClusterStatus) string {
		list, err := t.snapshotsOf(status.ClusterVolume(last.name.now[0]))
		i := slices.IndexFunc(list.Snapshots, func(b client.Snapshot) bool { return strings.HasPrefix(b.Name, "hourly.") })
		if i < 0 {
			return fmt.Sprintf("the schedule takes no snapshot: %+v, %v", list, err)
		}
		name = list.Snapshots[i].Name
		return ""
	})
	t.with(func() {
		t.hurryUp(false)
		for i, s := range group {
			s.name, s.group = name, group
			members[i].snapshots[name] = s
		}
	})
	t.quiet = false
}
