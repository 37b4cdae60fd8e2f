package replica

import (
	"flag"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

var (
	pairs = flag.Bool("pairs", false, "let all pairs of troubles come, not some")
	seed  = flag.Uint64("seed", 1, "which pairs come")
)

// pairsParts: so many times less pairs come without -pairs, which takes a minute.
const pairsParts = 8

// elsewhere is advice for states that no two of these troubles lead to. The scripts and the simulators have them.
var elsewhere = []health.Do{health.DoResolve, health.DoStartAll, health.DoConfigure, health.DoWait, health.DoAwaitResync, health.DoStop, health.DoGiveUp}

// An operator follows status advice literally, in every state that one or two faults lead to. Each
// alternative is tried once.
func TestFollowingAdviceLosesNothing(t *testing.T) {
	t.Log("seed", *seed)
	dice := rand.New(rand.NewPCG(*seed, 0))
	seen, advised := map[string]bool{}, map[health.Do]bool{}
	ways, parts := 0, pairsParts
	if testing.Short() {
		parts *= 5
	}
	for _, layout := range slices.Sorted(maps.Keys(layouts())) {
		for _, list := range misfortunes(len(newWorld(t, layout).nodes)) {
			if len(list) > 1 && !*pairs && dice.IntN(parts) > 0 {
				continue
			}
			w := newWorld(t, layout)
			if w.injectFaults(list); !w.readable() {
				continue
			}
			for i, n := range w.nodes {
				if !n.up {
					continue
				}
				v := n.r.Status(w.now)
				key := layout + n.id.String() + stateOf(&v)
				if len(v.Next) == 0 || seen[key] {
					continue
				}
				seen[key] = true
				for _, a := range v.Next {
					advised[a.Do] = true
				}
				for k := range waysOf(v.Next) {
					ways++
					again := newWorld(t, layout)
					again.injectFaults(list)
					again.follow(again.nodes[i], k)
				}
			}
		}
	}
	t.Logf("%d states, %d ways out", len(seen), ways)
	for do := range health.Actions {
		if *pairs && !advised[do] && !slices.Contains(elsewhere, do) {
			t.Errorf("no state has %s advised", do)
		}
	}
}

// stateOf returns the status without numbers and times.
func stateOf(v *Status) string {
	text := string(v.State)
	for _, r := range v.Reasons {
		text += " " + string(r.Why)
	}
	return numbers.ReplaceAllString(text+steps(v.Next), "")
}

var numbers = regexp.MustCompile(`\d+`)

// misfortunes are all single ones, and pairs.
func misfortunes(servers int) (all [][]misfortune) {
	for a := range servers * len(troubles) {
		first := misfortune{a % servers, a / servers}
		all = append(all, []misfortune{first})
		for b := range servers * len(troubles) {
			if second := (misfortune{b % servers, b / servers}); second != first {
				all = append(all, []misfortune{first, second})
			}
		}
	}
	return all
}

// waysOf parts an advice into ways out, each with its steps.
func waysOf(next []health.Advice) (ways [][]health.Advice) {
	for _, a := range next {
		if a.Then && len(ways) > 0 {
			ways[len(ways)-1] = append(ways[len(ways)-1], a)
			continue
		}
		ways = append(ways, []health.Advice{a})
	}
	return ways
}

// follow takes one alternative and then follows further advice until the volume serves. Finally it repairs
// everything repairable.
func (w *world) follow(n *node, way int) {
	w.narrate("and at %v", n.id)
	for off, seq := range w.acked {
		if !slices.ContainsFunc(w.nodes, func(m *node) bool { return m.find(off) != 0 || m.base.Seq >= seq }) {
			delete(w.acked, off) // a disk took it with it
		}
	}
	w.take(n, waysOf(n.r.Status(w.now).Next)[way])
	served := w.resume()
	w.wait(10 * time.Second)
	if list := slices.DeleteFunc(w.masters(), func(m *node) bool { return !serves(m.r.Status(w.now).State) }); len(list) > 1 {
		w.t.Errorf("two masters serve\n%v", w)
	}
	for _, m := range w.nodes {
		w.repair(m)
	}
	if w.over {
		return
	}
	if w.wait(time.Minute); !w.resume() {
		w.t.Errorf("all is repaired, and writes are not answered; before they were: %v\n%v", served, w)
		return
	}
	for _, m := range w.masters() {
		if off := w.lacks(m); off != 0 && !w.spent && m.r.policy() != roster.Continue { // which may lose some by itself

			w.t.Errorf("%v leads without a completed write, number %d\n%v", m.id, w.acked[off], w)
		}
	}
}

// resume follows the advice of each server in turn until a write completes.
func (w *world) resume() bool {
	for i := range 4 * len(w.nodes) {
		if w.write() {
			return true
		}
		m := w.nodes[i%len(w.nodes)]
		if !m.up {
			continue
		}
		if v := m.r.Status(w.now); !serves(v.State) && len(v.Next) > 0 {
			ways := waysOf(v.Next)
			w.take(m, ways[w.tried[m.id]%len(ways)]) // another one where the first did not help
			w.tried[m.id]++
			w.wait(5 * time.Second)
		}
	}
	return false
}

// take does the steps of one way, as far as their conditions hold.
func (w *world) take(n *node, way []health.Advice) {
	for i := range way {
		a := &way[i]
		if slices.ContainsFunc(a.Off, func(id record.ServerID) bool { return w.node(id.String()).up }) {
			w.narrate("not %s", steps(way[i:i+1]))
			return
		}
		for _, id := range a.Off {
			w.gone[w.node(id.String())] = true
		}
		w.narrate("%s", steps(way[i:i+1]))
		w.act(n, a)
		w.run()
	}
}

// place is where a command is typed: at the first that is up of those that are named, or at the one with the
// highest number.
func (w *world) place(n *node, a *health.Advice) (at *node) {
	if len(a.At) == 0 && !a.Highest {
		return n
	}
	for _, m := range w.nodes {
		if !m.up || len(a.At) > 0 && !slices.Contains(a.At, m.id) || m.r.role() == wire.RoleFailed {
			continue
		}
		if at == nil || a.Highest && m.r.last.Seq > at.r.last.Seq {
			at = m
		}
	}
	return at
}

// act is one step.
func (w *world) act(n *node, a *health.Advice) {
	var servers []*node
	for _, id := range a.Servers {
		servers = append(servers, w.node(id.String()))
	}
	switch a.Do {
	case health.DoPromote:
		if at := w.place(n, a); at != nil {
			w.promote(at, a)
		}
	case health.DoStatus:
		w.look(n, a)
	case health.DoInit:
		if n.command(func(id uint64) Event { return InitStart{ID: id} }); n.up {
			n.unlike = ""
			n.command(func(id uint64) Event { return Init{ID: id} })
		}
	case health.DoForget, health.DoTakeBack:
		if at := w.place(n, a); at != nil {
			w.forget(at, a)
		}
	case health.DoStart, health.DoReach:
		for _, m := range servers {
			if a.Do == health.DoStart && m.up && n.links[m.id] != 0 {
				w.t.Errorf("%v is to be started, which runs and has a link\n%v", m.id, w)
			}
			w.repair(m)
		}
	case health.DoStartMore, health.DoStartAll:
		for _, m := range w.nodes {
			w.repair(m)
		}
	case health.DoRestart, health.DoRepairDisk, health.DoCheck, health.DoMakeSpace:
		w.repair(servers[0])
	case health.DoCheckDisk:
		w.repair(n)
	case health.DoFindRecord:
		for _, m := range w.nodes {
			w.repair(m)
		}
		w.kill(n.id.String())
		w.start(n.id.String())
	case health.DoGiveUp:
		w.over = true
	case health.DoStop:
		n.command(func(id uint64) Event { return Stop{ID: id, Handover: true} })
		w.kill(n.id.String())
	case health.DoSwitchOff:
		w.kill(servers[0].id.String())
	case health.DoRestoreImage:
		w.kill(n.id.String())
		n.unlike = ""
		w.start(n.id.String())
	case health.DoRestore, health.DoSwapBack, health.DoFindSwapped:
		for _, m := range append(servers, n) {
			if older := w.copied[m]; older != nil {
				w.kill(m.id.String())
				m.putBack(older)
				m.cfg.Incarnation = older.cfg.Incarnation
				w.start(m.id.String())
				break
			}
		}
	case health.DoUnconfigure:
		w.kill(n.id.String())
		w.gone[n] = true
	}
}

// look continues with another server's advice, which must not lead in a circle.
func (w *world) look(n *node, a *health.Advice) {
	if w.looking = append(w.looking, n); len(a.At) > 0 {
		defer func() { w.looking = nil }()
		m := w.place(n, a)
		if m == nil {
			return
		}
		if slices.Contains(w.looking, m) {
			w.t.Errorf("status says to look at %v, where it says to look here\n%v", m.id, w)
			return
		}
		if v := m.r.Status(w.now); len(v.Next) > 0 && !serves(v.State) {
			w.take(m, waysOf(v.Next)[0])
		}
	}
}

// promote issues the command, and repeats it with the requested flag if its assertion is true.
func (w *world) promote(n *node, a *health.Advice) {
	if w.barred[n.id] && !n.r.hard.State.HasInSync(n.id) && !a.Loss {
		w.narrate("not at %v, as the answer to forget said", n.id)
		return
	}
	res := n.command(func(id uint64) Event { return Promote{ID: id} })
	if res == nil || res.Report == nil || res.Report.Needs == "" || !n.up {
		return
	}
	switch res.Report.Needs {
	case "old-master-dead":
		if len(w.masters()) > 0 {
			w.narrate("another one leads")
			return
		}
	case "accept-loss":
		if !a.Loss {
			w.narrate("it would lose something")
			return
		}
		w.spent = true
	}
	w.narrate("--%s", res.Report.Needs)
	n.command(func(id uint64) Event {
		return Promote{ID: id, OldMasterDead: res.Report.Needs == "old-master-dead", AcceptLoss: res.Report.Needs == "accept-loss"}
	})
}

// forget is the command. It must not take away the last other copy that works.
func (w *world) forget(n *node, a *health.Advice) {
	ev := Forget{Server: a.Servers[0], Undo: a.Do == health.DoTakeBack}
	m := w.node(ev.Server.String())
	good := !a.Resync && m.up && !m.frozen && m.r.role() != wire.RoleFailed && n.links[m.id] != 0 && w.lacks(m) == 0 && m.hard.State.UUID == n.hard.State.UUID
	command := func(id uint64) Event { ev.ID = id; return ev }
	res := n.command(command)
	if res == nil {
		return
	}
	if res.Err == ErrNeedsFlag && len(w.masters()) <= 1 {
		if list := w.masters(); len(list) == 1 && list[0] != n {
			return
		}
		w.narrate("--no-majority")
		ev.Force = true
		if res = n.command(command); res == nil {
			return
		}
	}
	if res.Err != nil || ev.Undo {
		return
	}
	w.barred[ev.Server] = true
	if good && len(n.r.hard.State.InSync) < 2 {
		w.t.Errorf("%v is forgotten, the last other copy\n%v", ev.Server, w)
	}
}
