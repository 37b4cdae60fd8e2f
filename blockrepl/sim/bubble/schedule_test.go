package bubble

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// In the profile `writers`, several clients fight over one volume while servers, disks and links fail. Then all heals,
// and every server must hold one disk's worth of bytes. The ledger of the other profiles knows one writer for each
// volume, so these plans have actions and oracles of their own.

func init() {
	kinds["mishap"] = kind{needs: func(s *setup) bool { return s.writers }}
}

// contest is the part of such a plan's setup that follows from its seed.
type contest struct {
	shared, reflinks, witness bool
	onDegraded                roster.OnDegraded
	slow, delay               time.Duration
	memTable                  uint64
	large, ring, keep         int64
	dense                     bool     // see world.dense
	careless                  bool     // the operator
	patient                   bool     // clients stay at their server as long as it lets them
	names                     []string // of the faults that the plan draws from
}

// drawContest also returns the generator for the further choices.
func drawContest(p *setup) (c contest, r *rand.Rand) {
	r = randOf(p.seed, 's')
	r.IntN(5) // the number of servers
	c = contest{shared: r.IntN(2) == 0, onDegraded: roster.Suspend, memTable: 128 << 10, ring: 1 << 20}
	if r.IntN(5) == 0 {
		c.onDegraded = roster.Continue
	}
	if r.IntN(2) == 0 {
		c.slow, c.memTable = time.Duration(r.Int64N(int64(40*time.Millisecond))), 4<<20
	} else if randOf(p.seed, 'p').IntN(2) == 0 { // most writes go into payload files
		c.large, c.reflinks = 300, randOf(p.seed, 'o').IntN(3) > 0
	}
	if r.IntN(2) == 0 {
		c.ring = 64 << 10
	}
	if r.IntN(3) == 0 {
		c.keep = 64 << 10 // absent servers need a resync
	}
	c.delay = []time.Duration{100 * time.Microsecond, 2 * time.Millisecond, 50 * time.Millisecond}[r.IntN(3)]
	c.careless = p.servers > 1 && r.IntN(4) == 0
	for _, name := range allFaults {
		n := 2
		if slices.Contains(carelessFaults, name) {
			n = 1
		}
		if r.IntN(n) == 0 && (c.careless || !slices.Contains(carelessFaults, name)) {
			c.names = append(c.names, name)
		}
	}
	c.patient = r.IntN(3) == 0
	if p.servers > 2 && !c.careless && c.onDegraded != roster.Continue && randOf(p.seed, 'm').IntN(2) == 0 {
		c.onDegraded = roster.Majority
		c.without("old copy") // it needs an operator to choose the new master
	}
	c.witness = p.servers > 2 && !c.careless && randOf(p.seed, 'w').IntN(3) == 0
	if p.servers > 1 && !c.careless && randOf(p.seed, 'h').IntN(3) == 0 {
		c.names = append(c.names, stranded, stranded)
	}
	if p.snapshots {
		c.slow = 0
		c.without(notWithSnapshots...)
	}
	if p.dense {
		c.large, c.reflinks, c.dense = 300, true, true
	}
	return c, r
}

func (c *contest) without(names ...string) {
	c.names = slices.DeleteFunc(c.names, func(name string) bool { return slices.Contains(names, name) })
}

// contestedVolume deals a plan of the profile.
func contestedVolume(d *dealer) {
	d.setup = setup{seed: d.seed, servers: 1 + min(2, randOf(d.seed, 's').IntN(5)), writers: true, snapshots: randOf(d.seed, 'b').IntN(3) == 0}
	d.dense = d.snapshots && randOf(d.seed, 'D').IntN(2) == 0
	d.twice = d.seed%2 == 0
	d.dealMishaps()
}

func (d *dealer) dealMishaps() {
	c, _ := drawContest(&d.setup)
	r := randOf(d.seed, 'f')
	after := time.Duration(r.Int64N(int64(3 * time.Second)))
	for range r.IntN(12) {
		a := action{do: "wait", after: after, n: int(r.Uint64())}
		if len(c.names) > 0 {
			a.do, a.with = "mishap", strings.ReplaceAll(c.names[r.IntN(len(c.names))], " ", "-")
		}
		d.actions = append(d.actions, a)
		after = time.Duration(r.ExpFloat64() * float64(1500*time.Millisecond))
	}
	d.actions = append(d.actions, action{do: "wait", after: after})
}

// refuse fails the test for an error reply to a change. Even a full disk must not cause one, since it would
// abort a file system's journal.
func (w *world) refuse(err error) { w.errorf("a client got an error: %v", err) }

// playContest is play for these plans.
func playContest(t *testing.T, p *plan, met *meetings) {
	c, rng := drawContest(&p.setup)
	s := &schedule{contest: c, snapshots: p.snapshots, twice: p.twice, tally: &met.tally}
	inBubble(t, p.seed, p.servers, func(w *world) {
		w.net.congested.Store(p.congested)
		s.run(w, rng, p.actions)
	})
	s.hit(plansPlayed, 1)
	s.hit(undecided, s.w.history.undecided)
	s.hit("replays of a whole journal", s.w.replayed)
	if s.w.reflinks != nil {
		s.hit("reflinked payloads", int(s.w.reflinks.payloads.Load()))
		s.hit(reflinkedOld, int(s.w.reflinks.oldContents.Load()))
	}
}

// schedule is the course of one run.
type schedule struct {
	contest
	*tally
	w         *world
	rng       *rand.Rand // of the present fault
	op        *operator
	later     sync.WaitGroup
	snapshots bool            // snapshots are taken
	twice     bool            // second starts are played, unless the volume is shared or may lose writes
	taken     []askedSnapshot // the snapshots whose command succeeded
}

// run goes through the phases: faults, calm, perhaps a power cut of all, the end.
func (s *schedule) run(w *world, rng *rand.Rand, actions []action) {
	s.w, s.op = w, newOperator(w)
	s.equip()
	w.bootAll()
	stop := make(chan struct{})
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var clients sync.WaitGroup
	n := 1
	if w.volume.Shared {
		n = 1 + rng.IntN(3)
	}
	for i := range n {
		c := w.client(i, fmt.Sprintf("client%d", i))
		c.patient = s.patient
		clients.Go(func() { c.run(stop, ctx) })
	}
	if rng.IntN(3) == 0 {
		c := w.client(9, "stale")
		c.stale = true
		clients.Go(func() { c.run(stop, ctx) })
	}
	if rng.IntN(2) == 0 {
		c := w.client(8, "reader")
		c.readOnly = true
		clients.Go(func() { c.run(stop, ctx) })
	}
	starting, stopStarts := context.WithCancel(ctx)
	defer stopStarts()
	if s.twice && !s.shared && !s.careless {
		clients.Go(func() { s.startAgain(starting) })
	}
	stopSnapshots := make(chan struct{})
	clients.Go(func() { s.takeSnapshots(stopSnapshots) })
	for _, a := range actions {
		if time.Sleep(a.after); a.do == "mishap" {
			s.rng = w.rand(uint64(a.n))
			s.fault(strings.ReplaceAll(a.with, "-", " "))
		}
	}
	close(stopSnapshots)
	s.later.Wait()
	s.calm()
	if s.op.careless {
		s.settle()
	}
	stopStarts()
	close(stop)
	s.drain(&clients, cancel)
	acked, reads := w.history.counts()
	s.hit("acknowledged", acked)
	s.hit("reads", reads)
	for _, m := range w.copies() {
		w.readAll(m)
	}
	if rng.IntN(2) == 0 {
		s.hit("power cut of all at the end", 1)
		for _, m := range w.machines {
			m.process().die(rng.IntN(100), true)
		}
		for _, m := range w.machines {
			m.process().bury()
		}
		w.bootAll()
		s.calm()
		for _, m := range w.copies() {
			w.readAll(m)
		}
	}
	s.readSnapshots(slices.ContainsFunc(actions, mayLoseOldContent))
	w.equal()
}

// equip prepares the world before its first start.
func (s *schedule) equip() {
	w := s.w
	w.volume.Shared, w.volume.OnDegraded, w.volume.Keep = s.shared, s.onDegraded, s.keep
	w.slow, w.memTable, w.large, w.ring, w.net.delay = s.slow, s.memTable, s.large, s.ring, s.delay
	s.op.careless, s.op.majority = s.careless, s.onDegraded == roster.Majority
	w.dense = s.dense
	if s.reflinks {
		w.reflinks = new(reflinkCount)
	}
	if s.witness {
		w.witness = w.machines[2]
		s.hit("plans with a witness", 1)
	}
	w.tracef("%+v", s.contest)
}

// calm ends the faults and has the operator do what status says until all are healthy.
func (s *schedule) calm() {
	w := s.w
	w.tracef("calm")
	w.net.heal()
	w.net.setDelay(time.Millisecond)
	for _, m := range w.machines {
		if p := m.process(); p != nil {
			p.disk.disarm()
		}
	}
	s.op.finish()
	s.op.decided = time.Now().Add(decidingMax)
	w.bootAll()
	var all record.Seq
	w.await("every server healthy", healthyMax, func() bool {
		if w.serving() && w.applied(&all) {
			return true
		}
		s.op.obey()
		return false
	})
	for _, m := range w.machines {
		m.damaged.Store(false)
	}
}

// settle ends the losses of a careless operator: from now on nothing may be lost. Copies of
// requests that were answered before lie nowhere any more.
func (s *schedule) settle() {
	w := s.w
	time.Sleep(zombieMax + ioTimeout)
	s.op.sober()
	w.await("every server healthy under one master", healthyMax, w.united)
	w.history.settle()
	time.Sleep(2 * time.Second)
}

// united reports whether every server is healthy under one master.
func (w *world) united() bool {
	var first client.VolumeStatus
	for i, m := range w.machines {
		st, ok := m.status()
		if i == 0 {
			first = st
		}
		if !ok || st.State != client.StateHealthy || st.Epoch != first.Epoch || st.Master != first.Master {
			return false
		}
	}
	return true
}

// drain waits until every request has its answer.
func (s *schedule) drain(clients *sync.WaitGroup, cancel context.CancelFunc) {
	done := make(chan struct{})
	go func() {
		clients.Wait()
		close(done)
	}()
	t := time.NewTimer(healthyMax)
	defer t.Stop()
	select {
	case <-done:
	case <-t.C:
		s.w.describe()
		s.w.errorf("requests have no answer %v after the last fault", healthyMax)
	}
	cancel()
	<-done
	s.w.await("healthy after the last write", healthyMax, func() bool { return s.w.healthy(s.w.machines...) })
}
