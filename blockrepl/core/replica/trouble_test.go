package replica

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// world is a cluster in trouble, with a client that continues at any server that takes its writes.
type world struct {
	*cluster
	layout string
	token  uint64
	writes int64
	acked  map[int64]record.Seq // completed writes: where, and their numbers
	copied map[*node]*node      // data directories, as they were before they were lost
	gone   map[*node]bool       // off for good
	barred map[record.ServerID]bool
	spent  bool // the operator accepted an announced loss
	over   bool // the volume was given up
	story  []string

	looking []*node                 // at whose status, one after the other
	tried   map[record.ServerID]int // ways out that status names there
	closed  [][2]*node              // links to reconnect on the next tick
}

// layouts are clusters, each with a policy.
func layouts() map[string]func(t *testing.T) *cluster {
	found := map[string]func(t *testing.T) *cluster{}
	for name, roles := range map[string][]roster.Role{
		"1 copy": {roster.Copy}, "2 copies": {roster.Copy, roster.Copy}, "3 copies": {roster.Copy, roster.Copy, roster.Copy},
		"2 copies, witness": {roster.Copy, roster.Copy, roster.Witness}, "2 copies, async": {roster.Copy, roster.Copy, roster.Async},
	} {
		for policy := roster.Suspend; policy <= roster.Majority; policy++ {
			if policy == roster.Majority && (len(roles) < 3 || roles[2] == roster.Async) {
				continue
			}
			found[name+", "+policy.String()] = func(t *testing.T) *cluster {
				c := newCluster(t, len(roles), policy)
				for _, n := range c.nodes {
					n.cfg.Create.Members = slices.Clone(n.cfg.Create.Members)
					for i, role := range roles {
						n.cfg.Create.Members[i].Role = role
					}
				}
				return c
			}
		}
	}
	return found
}

func newWorld(t *testing.T, layout string) *world {
	w := &world{cluster: layouts()[layout](t), layout: layout, acked: map[int64]record.Seq{}, copied: map[*node]*node{}, gone: map[*node]bool{}, barred: map[record.ServerID]bool{}, tried: map[record.ServerID]int{}}
	w.again = func(a, b *node) { w.closed = append(w.closed, [2]*node{a, b}) }
	for _, n := range w.nodes {
		w.start(n.id.String())
	}
	w.wait(time.Second)
	if !w.write() {
		t.Fatalf("%s: a healthy volume takes no write: %s", layout, w)
	}
	return w
}

// wait is pass, in steps as large as servers look at their clocks.
func (w *world) wait(d time.Duration) {
	for end := w.now.Add(d); w.now < end; {
		w.now = w.now.Add(100 * time.Millisecond)
		closed := w.closed
		w.closed = nil
		for _, l := range closed {
			if a, b := l[0], l[1]; a.up && b.up && a.links[b.id] == 0 {
				w.link(a, b)
			}
		}
		w.tick()
	}
}

// write has the client write somewhere new, and reports whether that was answered.
func (w *world) write() bool {
	w.writes++
	for _, n := range w.nodes {
		if !n.up || n.r.blank() || n.r.role() == wire.RoleFailed {
			continue
		}
		w.token++
		conn := n.open("db", w.token)
		op := n.write(conn, w.writes*512, "x")
		for range 12 {
			if done, err := n.completed(op); done && err == nil {
				w.acked[w.writes*512] = w.numberOf(w.writes * 512)
				return true
			}
			w.wait(100 * time.Millisecond)
		}
		if n.up {
			n.step(Gone{Conn: conn})
		}
	}
	return false
}

func (n *node) find(off int64) record.Seq {
	for _, rec := range n.log {
		if rec.Kind == record.KindWrite && rec.Offset == off {
			return rec.Seq
		}
	}
	return 0
}

func (w *world) numberOf(off int64) (seq record.Seq) {
	for _, n := range w.nodes {
		seq = max(seq, n.find(off))
	}
	return seq
}

// lacks returns a completed write that n does not hold, or 0.
func (w *world) lacks(n *node) int64 {
	for off, seq := range w.acked {
		if seq > n.base.Seq && n.find(off) == 0 {
			return off
		}
	}
	return 0
}

// readable reports whether each record that one journal has lost is in another one.
func (w *world) readable() bool {
	for _, n := range w.nodes {
		for _, seq := range n.bad {
			if !slices.ContainsFunc(w.nodes, func(m *node) bool {
				return m != n && m.base.Seq < seq && seq <= m.base.Seq+record.Seq(len(m.log)) && !slices.Contains(m.bad, seq)
			}) {
				return false
			}
		}
	}
	return true
}

// masters are the servers that serve clients.
func (w *world) masters() (list []*node) {
	for _, n := range w.nodes {
		if n.up && n.r.Status(w.now).Serving {
			list = append(list, n)
		}
	}
	return list
}

func (w *world) narrate(format string, args ...any) {
	w.story = append(w.story, fmt.Sprintf(format, args...))
}

// String describes the steps so far and the current status.
func (w *world) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %s", w.layout, strings.Join(w.story, ", "))
	for _, n := range w.nodes {
		if !n.up {
			fmt.Fprintf(&b, "\n    %v is off", n.id)
			continue
		}
		v := n.r.Status(w.now)
		fmt.Fprintf(&b, "\n    %v %s: %s; next: %s", n.id, v.State, facts(v.Reasons), steps(v.Next))
	}
	return b.String()
}

// repair clears a server's faults and leaves it running and connected.
func (w *world) repair(n *node) {
	if w.gone[n] {
		return
	}
	if n.up && n.r.role() == wire.RoleFailed {
		w.kill(n.id.String())
	}
	if !n.up {
		n.frozen, n.still = false, false
		w.start(n.id.String())
	}
	if n.frozen = false; len(n.waiting) > 0 {
		waiting := n.waiting
		n.waiting = nil
		for _, id := range waiting {
			n.step(Stored{id})
		}
	}
	if n.still {
		n.catchUp()
	}
	n.step(Space{Free: 1 << 40})
	w.connect(n)
	w.run()
}

// connect restores a server's links.
func (w *world) connect(n *node) {
	for _, m := range w.nodes {
		if m != n && m.up && n.up && n.links[m.id] == 0 {
			w.link(n, m)
		}
	}
}

// troubles are the faults that can hit a server.
var troubles = []struct {
	name string
	of   func(w *world, n *node)
}{
	{"is off", func(w *world, n *node) { w.kill(n.id.String()) }},
	{"is cut off", func(w *world, n *node) {
		for _, m := range w.nodes {
			w.unlink(n, m)
		}
		w.run()
	}},
	{"has a journal that hangs", func(_ *world, n *node) { n.frozen = true }},
	{"has an image that hangs", func(_ *world, n *node) { n.still = true }},
	{"has a full disk", func(_ *world, n *node) {
		const mib = 1 << 20
		n.step(Space{Free: 1, Disk: wire.Disk{Free: 90 * mib, Need: 100*mib + SpaceReserve, Path: "/srv/" + n.id.String()}})
	}},
	{"has a disk that fails", func(_ *world, n *node) { n.step(Failed{What: "journal", Err: errors.New("disk on fire")}) }},
	{"has lost its data", func(w *world, n *node) {
		w.kill(n.id.String())
		w.keep(n)
		n.replace()
		n.cfg.Incarnation[14]++
		w.start(n.id.String())
	}},
	{"has lost the end of its journal", func(w *world, n *node) {
		w.kill(n.id.String())
		w.keep(n)
		if len(n.log) > 1 {
			n.log = n.log[:len(n.log)-1]
		}
		w.start(n.id.String())
	}},
	{"has a record that rotted", func(w *world, n *node) {
		w.kill(n.id.String())
		if len(n.log) > 1 {
			n.bad = []record.Seq{n.log[len(n.log)-1].Seq}
			n.lent = slices.ContainsFunc(w.nodes, func(m *node) bool { return m != n && m.up && m.base.Seq+record.Seq(len(m.log)) >= n.bad[0] })
		}
		w.start(n.id.String())
	}},
	{"has an older image", func(w *world, n *node) {
		w.kill(n.id.String())
		n.unlike = "its image was written to since"
		w.start(n.id.String())
	}},
	{"has the data directory of another volume", func(w *world, n *node) {
		w.kill(n.id.String())
		w.keep(n)
		n.hard.State.UUID[7] = n.id.String()[0]
		w.start(n.id.String())
	}},
	{"is stopped", func(w *world, n *node) {
		n.command(func(id uint64) Event { return Stop{ID: id, Handover: true} })
		w.kill(n.id.String())
	}},
	{"is slow", func(w *world, n *node) { w.drag(n) }},
	{"is forgotten", func(w *world, n *node) {
		for _, m := range w.masters() {
			if res := m.command(func(id uint64) Event { return Forget{ID: id, Server: n.id} }); res != nil && res.Err == nil {
				w.barred[n.id] = true
			}
		}
	}},
	{"is removed", func(w *world, n *node) {
		for _, m := range w.masters() {
			m.command(func(id uint64) Event { return SetMember{ID: id, Server: n.id} })
		}
	}},
}

// keep copies the data directory of a server that is about to lose it.
func (w *world) keep(n *node) {
	older := *n
	older.log = slices.Clone(n.log)
	w.copied[n] = &older
}

// drag has clients write for more than a minute while a journal is slow.
func (w *world) drag(n *node) {
	for range 35 {
		frozen := n.frozen
		n.frozen = true
		for _, m := range w.masters() {
			w.token++
			conn := m.open("db", w.token)
			for range 5 {
				m.step(Submit{[]*Op{{Conn: conn, Rec: newWrite(0, "dragged")}}})
			}
		}
		w.run()
		w.wait(100 * time.Millisecond)
		if n.frozen = frozen; !frozen {
			for _, id := range slices.Clone(n.waiting) {
				n.waiting = n.waiting[1:]
				n.step(Stored{id})
			}
		}
		w.run()
		w.wait(1900 * time.Millisecond)
	}
}

// injectFaults applies the faults in order.
func (w *world) injectFaults(list []misfortune) {
	for _, m := range list {
		n := w.nodes[m.server]
		if !n.up {
			continue
		}
		w.narrate("%v %s", n.id, troubles[m.trouble].name)
		troubles[m.trouble].of(w, n)
		w.run()
		w.write()
		w.wait(8 * time.Second)
		w.write()
	}
}

type misfortune struct{ server, trouble int }

// serves reports whether the server serves clients.
func serves(s health.Condition) bool { return s == health.Healthy || s == health.Degraded }
