package bubble

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The commands about shares, and the faults of gateways. The gateways start with the first of these actions, and one
// volume then has a share in place of its user. The next calm checks the share, removes it, and stops the gateways.

func init() {
	roomy := func(s *setup) bool { return !s.lone && !s.large }
	maps.Copy(kinds, map[string]kind{
		"share":   {command: (*trial).share, variants: []string{"move", "move", "move-to", "set", "stop", "start", "remove"}, needs: roomy},
		"gateway": {fault: (*trial).troubleGateway, variants: []string{"kill", "hang", "stop", "unplug", "spoil", "power"}, needs: roomy},
	})
}

// sharing is a trial's gateways. Only the goroutine that runs the actions uses it.
type sharing struct {
	*gateways
	v      *ledger // the volume that may have a share; nil if there is none
	resume func()  // lets its user attach again
	// mayBeStopped is set once a stop was typed. A stopped share refuses to be created again.
	mayBeStopped bool
	// troubled has the hosts that a fault owns. The trial's mutex guards it.
	troubled map[*shareHost]bool
}

// sharedVolume is a motif: a share meets commands and faults, most of them at its gateway.
func sharedVolume(d *dealer) {
	d.add(action{do: "share", at: "running"})
	for range 2 + d.IntN(3) {
		d.add(action{do: d.oneOf("gateway", "gateway", d.fault()), after: d.about(4 * time.Second), at: d.anyone(), lasts: d.about(6 * time.Second)})
		d.add(action{do: d.oneOf("share", d.command()), after: d.about(3 * time.Second), how: d.oneOf(manners...)})
	}
}

func (t *trial) startSharing() *sharing {
	if t.sharing == nil {
		t.sharing = &sharing{gateways: startGateways(t.fleet), troubled: map[*shareHost]bool{}}
		time.Sleep(peerTimeout / 10)
	}
	return t.sharing
}

func createShareLine(volume string) string {
	return "share create " + volume + " --iscsi --address 10.0.0.200/24 --initiator iqn.2026-01.example:vm"
}

func (t *trial) share(s *scene) *order {
	z := t.startSharing()
	if z.v == nil {
		isFree := func() bool {
			return t.nameOf(s.v) != "" && s.v.state.is(present) && s.v.user.parks == 0 && s.v.user.rounds > 0
		}
		if !locked(t, isFree) {
			return &order{line: "share list"}
		}
		resume, ok := t.park(s.v)
		if !ok {
			return &order{line: "share list"}
		}
		z.v, z.resume = s.v, resume
		s.with = "create"
	}
	name := locked(t, func() string { return t.nameOf(z.v) })
	if name == "" {
		return &order{line: "share list"}
	}
	if s.with == "remove" && s.rng.IntN(2) == 0 {
		s.with = "create"
	}
	if s.with == "start" && z.mayBeStopped {
		z.forgetData()
	}
	z.mayBeStopped = z.mayBeStopped || s.with == "stop"
	return &order{line: map[string]string{
		"create": createShareLine(name), "move": "share move " + name, "move-to": "share move " + name + " " + t.machines[s.n%len(t.machines)].name,
		"set": fmt.Sprintf("share set %s --initiator iqn.2026-01.example:vm%d", name, s.n%2), "remove": "share remove " + name + " --disconnect",
		"stop": "share stop " + name + " --disconnect", "start": "share start " + name,
	}[s.with], mustWork: s.with == "create" && !z.mayBeStopped}
}

// forgetData lets the next holder find any data, because the volume of a stopped share may have been rolled back.
func (z *sharing) forgetData() {
	z.with(func() {
		for _, s := range z.served {
			s.data = nil
		}
	})
}

// troubleGateway strikes the gateway that serves the share, or else any.
func (t *trial) troubleGateway(s *scene) func() {
	z := t.startSharing()
	h := z.holder()
	if h == nil || s.rng.IntN(4) == 0 {
		h = z.hosts[s.m.i]
	}
	if locked(t, func() bool { return z.troubled[h] }) {
		return nil
	}
	t.with(func() { z.troubled[h] = true })
	s.m = h.m
	undo := h.start
	switch s.with {
	case "hang":
		undo = h.hang()
	case "unplug", "spoil":
		flag := map[string]*bool{"unplug": &h.unplugged, "spoil": &h.spoiled}[s.with]
		z.with(func() { *flag = true })
		undo = func() { z.with(func() { *flag = false }) }
	case "power":
		h.end(false)
		if revive := owning((*trial).crash)(t, s); revive != nil {
			undo = func() {
				revive()
				h.start()
			}
		}
	default:
		h.end(s.with == "stop")
	}
	return func() {
		undo()
		t.with(func() { delete(z.troubled, h) })
	}
}

// endSharing checks that a share is served again, moves it, and removes it.
func (t *trial) endSharing() {
	z := t.sharing
	if z == nil {
		return
	}
	checked := false
	t.insist(func(*client.ClusterStatus) string {
		var list client.ShareList
		if a, _ := t.typeLine(t.desk(), "share list", patienceMax); a.decode(&list) != nil || list.Incomplete != "" {
			return "the shares cannot be listed: " + a.stderr + list.Incomplete
		}
		if len(list.Shares) == 0 {
			return ""
		}
		first := &list.Shares[0]
		if !checked {
			if open := t.checkShare(first); open != "" {
				return open
			}
		}
		checked = true
		a, _ := t.typeLine(t.desk(), "share remove "+first.Volume+" --disconnect", patienceMax)
		return "the share is not removed: " + a.stderr
	})
	for _, h := range z.hosts {
		h.end(true)
	}
	if z.v != nil {
		t.with(func() {
			z.v.user.takesOver = true // the server of a gateway may not have noticed its end
			z.resume()
		})
	}
	t.sharing = nil
}

// checkShare returns what is wrong with a share in a calm, or "".
func (t *trial) checkShare(s *client.ShareStatus) string {
	z := t.sharing
	if len(s.Gateways) == 0 && s.State == client.ShareUnserved && exUnfinishedShare.when(t.unsure) {
		t.typeLine(t.desk(), createShareLine(s.Volume), patienceMax)
	}
	if s.State == client.ShareStopped {
		z.forgetData()
	}
	// The share must work before the stop, because a stop and a start could free a stuck share.
	if open := t.checkServedAfter(s, "share start "+s.Volume+" --clients-stopped", "share show "+s.Volume,
		"share set "+s.Volume+" --initiator "+calmInitiator, "share move "+s.Volume); open != "" {
		return open
	}
	return t.checkServedAfter(s, "share stop "+s.Volume+" --disconnect", "share start "+s.Volume)
}

const calmInitiator = "iqn.2026-01.example:new"

// checkServedAfter types the lines, and returns why the share does not serve calmInitiator afterwards, or "".
func (t *trial) checkServedAfter(s *client.ShareStatus, lines ...string) string {
	z := t.sharing
	for _, line := range lines {
		if a, result := t.typeLine(t.desk(), line, patienceMax); result != done && !exDrainedGateway.when(strings.Contains(a.stderr, "would leave gateway")) {
			return fmt.Sprintf("`%s` fails: %s; the share is %+v", line, a.stderr, s)
		}
	}
	typed := time.Now()
	isWritten := func() bool {
		served := z.served[s.Serial]
		return served != nil && served.writtenAt.After(typed) && slices.Contains(served.definition.Initiators, calmInitiator)
	}
	if !t.eventually(3*peerTimeout, func() bool { return guarded(z.gateways, isWritten) }) {
		return fmt.Sprintf("the client of the share is stuck after `%s`: %+v", lines[len(lines)-1], s)
	}
	return ""
}
