package bubble

import (
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The commands about servers and their disks.

func hasDrives(s *setup) bool { return s.drives > 0 }

func init() {
	maps.Copy(kinds, map[string]kind{
		"drain":      {command: (*trial).drainServer},
		"undrain":    {command: (*trial).undrain},
		"disk-drain": {command: (*trial).drainOneDisk, needs: hasDrives},
		"cordon":     {command: (*trial).cordon, variants: []string{"plain", "maintenance"}},
		"heal":       {command: func(*trial, *scene) *order { return &order{line: "server heal --no-wait"} }},
		"balance":    {command: (*trial).balance, variants: []string{"masters", "copies"}},
		"retire":     {command: (*trial).retireMember},
	})
}

func (t *trial) drainOf(what string) *fact {
	if t.draining[what] == nil {
		t.draining[what] = known(absent)
	}
	return t.draining[what]
}

// drains returns a command that drains a server or a disk. It does not wait: the next calm does.
func (t *trial) drains(noun, what string) *order {
	f := locked(t, func() *fact { return t.drainOf(what) })
	return &order{line: noun + " drain " + what + " --no-wait", begin: func() func(outcome, answer) {
		end := f.change(present)
		return func(o outcome, a answer) {
			if o == refused && exBlockedDrain.when(a.hasMoves()) {
				o = done
			}
			end(o)
		}
	}}
}

func (a answer) hasMoves() bool {
	var r struct{ Moves []any }
	return a.decode(&r) == nil && len(r.Moves) > 0
}

// subject returns the server that a command is about: mostly one that has a part in the scene's volume.
func (t *trial) subject(s *scene) *machine {
	if s.with == "victim" && t.victim != nil && t.victim.i < t.servers {
		return t.victim
	}
	if s.v != nil {
		if m := t.member(s, true); m != nil {
			return m
		}
	}
	return t.holders()[s.rng.IntN(t.servers)]
}

func (t *trial) drainServer(s *scene) *order {
	m := t.subject(s)
	if m == t.lost {
		return nil
	}
	t.faults[m.i].drained.Store(true) // until the next calm, the oracle of healing does not count on it
	return t.drains("server", m.name)
}

func (t *trial) drainOneDisk(s *scene) *order {
	m := t.subject(s)
	if m.drives == nil || m == t.lost {
		return nil
	}
	t.victim = m
	return t.drains("disk", m.name+"/"+t.driveOf(m, s))
}

// cordon closes a server until the next calm. The oracle of healing does not know that.
func (t *trial) cordon(s *scene) *order {
	m := t.subject(s)
	if m == t.lost {
		return nil
	}
	t.judged.Store(false)
	f := locked(t, func() *fact {
		if t.cordons[m.name] == nil {
			t.cordons[m.name] = known(absent)
		}
		return t.cordons[m.name]
	})
	return &order{line: "server cordon " + m.name + map[string]string{"maintenance": " --maintenance 1h --accept-outage"}[s.with], begin: sets(f, present), mustWork: true}
}

// endCordons checks which servers are cordoned, and opens them.
func (t *trial) endCordons() {
	if len(t.cordons) == 0 {
		return
	}
	t.insist(func(status *client.ClusterStatus) string {
		seen := findings{seen: map[*fact]string{}}
		for _, s := range status.Servers {
			if f := t.cordons[s.Server]; f != nil {
				seen.see("the cordon of "+s.Server, f, map[bool]string{true: present, false: absent}[s.Cordoned || s.InMaintenance()])
			}
		}
		return seen.wrong
	})
	for what, f := range t.draining { // uncordon ends a drain too
		if len(what) == 1 {
			f.change(absent)(unknown)
		}
	}
	t.insist(func(status *client.ClusterStatus) string {
		subjects := []string{"--all"} // this ends only maintenance
		for _, s := range status.Servers {
			if s.Cordoned {
				subjects = append(subjects, s.Server)
			}
		}
		for _, subject := range subjects {
			if a, result := t.typeLine(t.desk(), "server uncordon "+subject, patienceMax); result != done {
				return "the cordons do not end: " + a.stderr
			}
		}
		return ""
	})
	clear(t.cordons)
}

func (t *trial) undrain(s *scene) *order {
	t.guard.Lock()
	defer t.guard.Unlock()
	list := slices.Sorted(maps.Keys(t.draining))
	if len(list) == 0 {
		return nil
	}
	what := list[s.rng.IntN(len(list))]
	return &order{line: undrainLine(what), begin: sets(t.draining[what], absent)}
}

func undrainLine(what string) string {
	if len(what) > 1 {
		return "disk undrain " + what
	}
	return "server undrain " + what
}

func (t *trial) balance(s *scene) *order {
	if s.with == "copies" {
		return &order{line: "server balance --move-copies --no-wait"}
	}
	return &order{line: "server balance"}
}

// retireMember retires one of the servers that have no tag, mostly an idle one. That must fail while the server has a part in a volume.
func (t *trial) retireMember(s *scene) *order {
	if t.lost != nil { // the operator retires it in any case
		return &order{line: "server retire " + t.lost.name, mayBeWrong: true}
	}
	m := t.holders()[t.servers-1-s.rng.IntN(2)]
	if idle := t.awakeBut(s, func(m *machine) bool { return m.i < fleetSSDs || m.i >= t.servers || m == s.m || m.hasVolumes() }); idle != nil && s.rng.IntN(4) > 0 {
		m = idle
	}
	if t.retiring != nil || t.servers < 5 || m == s.m {
		return nil
	}
	t.retiring, t.retired = m, known(absent)
	t.judged.Store(false)
	return &order{line: "server retire " + m.name, begin: sets(t.retired, present)}
}
