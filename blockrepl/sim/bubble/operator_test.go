package bubble

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/sim"
	"github.com/blockrepl/blockrepl/journal/record"
)

// operator gives commands. Among faults they come at random, but by the rules that
// the commands' own words ask the operator to keep:
//
//   - --old-master-dead is said only when the server of the newest mastership is
//     off, and it stays off until the command is answered, and only of a server in
//     the in-sync set;
//   - a server that was forgotten, or left out by --old-master-dead, is not promoted before it
//     is in sync again;
//   - one promotion at a time.
//
// In the calm the operator does what status says, and nothing else but to keep them. Where a
// majority of the servers decides by itself, nothing is asserted before it had time to.
//
// A careless one, in some schedules, breaks the first two: promotes with --accept-loss,
// asserts of a running master that it is dead, and chooses a side of the split brain that
// comes of it. From then until all are healthy again writes may be lost, and history
// judges the time before and the time after, each as a disk of its own.
type operator struct {
	w  *world
	wg sync.WaitGroup // commands under way

	mu        sync.Mutex
	free      sync.Cond
	promoting bool
	keepOff   map[*machine]bool
	warned    map[*machine]bool
	until     time.Time // no --old-master-dead before: a stop may have asked a slave to take over

	majority bool      // the servers decide; set before the first command
	decided  time.Time // they have by then, if they can; only obey looks at it

	said map[*machine]said // only obey looks at it
	turn int               // likewise: of several servers at which an advice may be obeyed

	careless bool             // set before the first command
	wild     bool             // a command was given that may lose writes; guarded by mu
	tried    map[*machine]int // promotions that status asked for since; only obey looks at it

	consents []*consent // guarded by mu
}

// said is the advice of a status, and when it began.
type said struct {
	next  string
	since time.Time
}

const (
	saidFor     = 3 * time.Second
	decidingMax = 20 * time.Second
)

func newOperator(w *world) *operator {
	o := &operator{w: w, keepOff: map[*machine]bool{}, warned: map[*machine]bool{}, said: map[*machine]said{}, tried: map[*machine]int{}}
	o.free.L = &o.mu
	return o
}

// held reports whether a machine must stay off.
func (o *operator) held(m *machine) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.keepOff[m]
}

// restart starts a machine once nobody needs it to be off.
func (o *operator) restart(m *machine) {
	o.mu.Lock()
	for o.keepOff[m] {
		o.free.Wait()
	}
	o.mu.Unlock()
	for range 5 { // a fault of its disk may come back
		if m.process() != nil || m.boot() == nil {
			return
		}
	}
}

// begin takes the one promotion.
func (o *operator) begin(keepOff *machine) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.promoting {
		return false
	}
	o.promoting = true
	if keepOff != nil {
		o.keepOff[keepOff] = true
	}
	return true
}

func (o *operator) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.promoting = false
	clear(o.keepOff)
	o.free.Broadcast()
}

// run gives a command in the background.
func (o *operator) run(m *machine, what string, body any, after func()) {
	o.w.tracef("operator: %s at %s %+v", what, m.name, body)
	o.wg.Go(func() {
		err := m.command(what, body, nil)
		o.w.tracef("operator: %s at %s: %v", what, m.name, err)
		if after != nil {
			after()
		}
	})
}

// barred reports whether a command's warning or assertion forbids promoting m.
func (o *operator) barred(m *machine) bool {
	o.mu.Lock()
	warned := o.warned[m]
	o.mu.Unlock()
	return warned && !o.member(m)
}

func (o *operator) bar(m *machine) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.warned[m] = true
}

func (o *operator) promote(m *machine) {
	if m.damaged.Load() || o.barred(m) || !o.begin(nil) {
		return
	}
	o.run(m, "promote", client.PromoteRequest{}, o.end)
}

// oldDead promotes a member of the in-sync set when the newest master is off.
func (o *operator) oldDead(m *machine) {
	st, proposed, ok := o.newest()
	if !ok || o.majority || st.Epoch.IsZero() || proposed != nil && proposed.Master() != st.Master() || !o.member(m) {
		return
	}
	dead := o.w.machine(st.Master().String())
	if dead == m || dead.process() != nil || !o.begin(dead) {
		return
	}
	if dead.process() != nil || o.stopped() { // started meanwhile, or its mastership may have been given away
		o.end()
		return
	}
	o.run(m, "promote", client.PromoteRequest{OldMasterDead: true}, func() {
		o.leftOut()
		o.end()
	})
}

// leftOut warns of all that the newest state has out of sync: perhaps no majority
// knows that state.
func (o *operator) leftOut() {
	for _, m := range o.w.machines {
		if !o.member(m) {
			o.bar(m)
		}
	}
}

func (o *operator) forget(m, lost *machine, force bool) {
	if m == lost {
		return
	}
	if st, ok := m.status(); !ok || st.Role != "master" || m.damaged.Load() {
		return
	}
	o.bar(lost)
	o.run(m, "forget", client.ForgetRequest{Server: lost.name, NoMajority: force && !o.majority}, nil)
}

// stop stops a machine gracefully and starts it again.
func (o *operator) stop(m *machine) {
	p := m.process()
	if p == nil || p.dead() || !o.begin(nil) {
		return
	}
	o.mu.Lock()
	o.until = time.Now().Add(10 * peerTimeout)
	o.mu.Unlock()
	_ = m.stop(true) // its disk may have failed
	o.end()
	time.Sleep(peerTimeout)
	o.restart(m)
}

// stopped reports whether a server was recently stopped gracefully.
func (o *operator) stopped() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return time.Now().Before(o.until)
}

// finish waits for the commands under way.
func (o *operator) finish() { o.wg.Wait() }

// newest returns the newest roster in force according to the disks, and any newer accepted one. It returns
// false if a disk is unreadable.
func (o *operator) newest() (st, proposed *wire.State, ok bool) {
	all := map[record.ServerID]*wire.State{}
	for _, m := range o.w.machines {
		h, ok, err := m.hard()
		if err != nil {
			return nil, nil, false
		}
		if ok {
			all[record.MustServerID(m.name)] = &h.State
		}
	}
	for _, c := range all {
		if proposed == nil || newer(c, proposed) {
			proposed = c
		}
		if (st == nil || newer(c, st)) && accepted(c, all) {
			st = c
		}
	}
	if st == nil || st == proposed || !newer(proposed, st) {
		return proposed, nil, proposed != nil
	}
	return st, proposed, true
}

// accepted reports whether a roster may be in force, judging by each server's accepted roster.
func accepted(st *wire.State, all map[record.ServerID]*wire.State) bool {
	var list []roster.Server
	for _, m := range st.Members {
		if c := all[m.ID]; c != nil && !newer(st, c) {
			list = append(list, m.Server)
		} else if slices.Contains(st.InSync, m.Server) {
			return false
		}
	}
	have, need := st.Majority(list)
	return have >= need
}

func newer(a, b *wire.State) bool {
	if c := a.Epoch.Compare(b.Epoch); c != 0 {
		return c > 0
	}
	return a.Number > b.Number
}

// member reports whether m is in the in-sync set now, however the changes under
// way end; that takes a warning back.
func (o *operator) member(m *machine) bool {
	st, proposed, ok := o.newest()
	in := func(st *wire.State) bool {
		for i := range st.InSync {
			if st.InSync[i].ID == m.id {
				return true
			}
		}
		return false
	}
	if !ok || m.damaged.Load() || !in(st) || proposed != nil && !in(proposed) {
		return false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.warned, m)
	return true
}

// has reports whether there is a server of that name; none is the master of a volume
// that does not exist yet.
func (w *world) has(name string) bool {
	return slices.ContainsFunc(w.machines, func(m *machine) bool { return m.name == name })
}

// size is the largest that any status names, in bytes.
func (w *world) size() (size int64) {
	for _, m := range w.machines {
		if st, ok := m.status(); ok {
			size = max(size, st.SizeBytes)
		}
	}
	return size
}

func (w *world) machine(name string) *machine {
	for _, m := range w.machines {
		if m.name == name {
			return m
		}
	}
	panic("bubble: bug: no server " + name)
}

// obey looks at every status and follows advice that has lasted for a while.
func (o *operator) obey() {
	for _, m := range o.w.machines {
		st, ok := m.status()
		v, answers := m.replicaStatus()
		if !ok || !answers {
			continue
		}
		if sim.Advises(v.Next, health.DoTakeBack) { // its probation may last longer than this
			o.run(m, "forget", client.ForgetRequest{Server: sim.Commands(v.Next)[0].Servers[0].String(), Undo: true}, nil)
			o.finish()
			return
		}
		was := o.said[m]
		if st.Next == "" || st.Next != was.next {
			o.said[m] = said{next: st.Next, since: time.Now()}
			continue
		}
		if time.Since(was.since) < saidFor {
			continue
		}
		delete(o.said, m)
		o.w.tracef("operator reads at %s: %s, %s; next: %s", m.name, st.State, st.Reason, st.Next)
		o.do(m, &st, &v)
		o.finish()
		return // one thing at a time
	}
}

func (o *operator) do(m *machine, st *client.VolumeStatus, v *replica.Status) {
	if st.State == client.StateFailed {
		m.crash(100)
		o.restart(m)
		return
	}
	list := sim.Commands(v.Next)
	if len(list) == 0 {
		return
	}
	a, at := &list[0], m
	if len(a.At) > 0 {
		at = o.w.machine(a.At[o.turn%len(a.At)].String())
		o.turn++
	}
	switch a.Do {
	case health.DoPromote:
		if o.isWild() {
			o.insist(at)
			return
		}
		if at.damaged.Load() || o.barred(at) || o.deciding() || o.runs(a.Off) {
			return
		}
		if sim.Advises(v.Next, health.DoStop) {
			o.replace(m, at)
			return
		}
		dead := o.noMaster() && o.member(at)
		o.run(at, "promote", client.PromoteRequest{OldMasterDead: dead}, func() {
			if dead {
				o.leftOut()
			}
		})
	case health.DoForget:
		if o.deciding() {
			return
		}
		if o.runs(a.Off) {
			return
		}
		lost := a.Servers[0].String()
		o.wg.Go(func() { o.letGo(at, lost) })
	case health.DoResolve:
		if o.isWild() {
			o.resolve(m)
			return
		}
		o.w.errorf("split brain although the operator kept the rules: %s: %s", m.name, st.Reason)
	}
}

// runs reports whether a server that the advice requires to be off is running. Our own command may even have
// made it master.
func (o *operator) runs(off []record.ServerID) bool {
	return slices.ContainsFunc(off, func(id record.ServerID) bool {
		_, up := o.w.machine(id.String()).status()
		return up
	})
}

// replace stops a master, promotes another server, and starts the old one again.
func (o *operator) replace(master, by *machine) {
	if master == by || !o.begin(master) {
		return
	}
	master.crash(100)
	o.run(by, "promote", client.PromoteRequest{OldMasterDead: o.member(by)}, func() {
		o.leftOut()
		o.end()
	})
	o.wg.Go(func() { o.restart(master) })
}

// letGo forgets a server, with the flag where the refusal names it and its assertion is true.
func (o *operator) letGo(at *machine, lost string) {
	err := at.command("forget", client.ForgetRequest{Server: lost}, nil)
	o.w.tracef("operator: forget %s at %s: %v", lost, at.name, err)
	if e, ok := errors.AsType[*client.CommandError](err); !ok || e.Needs != "--no-majority" {
		return
	}
	if newest, _, ok := o.newest(); !ok || newest.Master() != at.id {
		return // somebody else was promoted meanwhile, perhaps the lost one
	}
	o.bar(o.w.machine(lost))
	err = at.command("forget", client.ForgetRequest{Server: lost, NoMajority: true}, nil)
	o.w.tracef("operator: forget %s at %s --no-majority: %v", lost, at.name, err)
}

// deciding reports whether the servers may still get on by themselves.
func (o *operator) deciding() bool { return o.majority && time.Now().Before(o.decided) }

// noMaster reports whether the server that the newest state names master is none.
func (o *operator) noMaster() bool {
	newest, _, ok := o.newest()
	if !ok {
		return false
	}
	st, ok := o.w.machine(newest.Master().String()).status()
	return !ok || st.Role != "master"
}
