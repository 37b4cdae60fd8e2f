package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// what is the kind of an event on the heap.
type what uint8

const (
	evRound            what = iota + 1 // a node's loop is free again
	evTick                             // a node's timer
	evFsynced                          // the journal is durable through the store with id a
	evApplied                          // the current batch of records has been applied to the image
	evCheck                            // it is time for a periodic checkpoint of the image
	evImgSync                          // the running fsync of the image has ended
	evHighWater                        // the high-water file is written
	evLinkUp                           // a session opens at node n
	evLinkDown                         // a session ends at node n
	evPeerExited                       // node n finds that p's address refuses connections
	evFrame                            // msg arrives at node n from node p over session a
	evPump                             // node n may send its next records to node p
	evDial                             // node n checks its link to node p, and dials if it has none
	evCopy                             // a resync's next step
	evConn                             // a client's connection reaches its server
	evOp                               // request a reaches the server of connection b
	evLook                             // a granted read reads the image
	evReply                            // the answer to request a reaches its client
	evGone                             // the server learns that connection a is closed
	evLost                             // a client learns that connection a is closed
	evClient                           // client n acts
	evFault                            // a fault strikes
	evUndo                             // the end of a fault
	evStart                            // node n starts
	evOperator                         // the operator acts
	evCalm                             // the faults stop, and the run's last phase begins
	evUsurp                            // node n is promoted without the master's knowledge
	evCrash                            // node n crashes
	evQuit                             // node n's graceful stop, command a, has timed out
	evInit                             // the operator creates the volume at node n, with the command init
	evInitStep                         // node n writes more of the new volume's initial content
	evLeft                             // node n, which has missed commits, is promoted
	evSecond                           // a second operator issues a command on node n
	evMend                             // node n's wait in the repair of a damaged record is over
	evSick                             // an image's disk fails
	evSwap                             // a server starts with the wrong image
	evFull                             // a server's disks fill up
	evIsolatedOperator                 // the isolated operator checks node n's status
	evMerge                            // node n's wait for a relay of session a may be over
)

// event is one entry of the simulator's event heap. The meaning of n, p, a, b and msg depends on the kind, what.
type event struct {
	at   int64 // when it happens, in virtual nanoseconds
	ord  uint64
	what what
	n, p int8
	run  uint32 // run is the run of node n's process that the event is for. The event is dropped if that run has ended. 0 means any run.
	a, b uint64
	msg  any
}

// dice holds the streams of random numbers. Each part of the model has its own, so that switching one fault off changes
// the others as little as possible.
type dice struct {
	net, disk, client, fault, oper, node, bits, time, rot, sick, swap, conf, full, here, member, absent, quiesce, detour *rand.Rand
}

// Sim is one simulated run of a cluster. Its seed determines the schedule: all events and faults, and their order.
type Sim struct {
	Seed          uint64
	prof          profile
	now           int64
	ord           uint64
	heap          []event
	events        int
	dice          dice
	nodes         []*node
	ready         []*node
	session       uint64
	blocked       [nodesMax][nodesMax]bool  // the network holds back the frames from node n to node p
	blockedAt     [nodesMax][nodesMax]int64 // when each block began
	choked        [nodesMax][nodesMax]bool  // the link n → p stalls at its first record
	links         []*link
	linkOf        [nodesMax][nodesMax]*link // node n's current link to node p; nil if it knows none
	opening       [nodesMax][nodesMax]*link // the link that was opened last between two nodes
	conns         []*conn
	reqs          []*request
	clients       []*client
	oper          operator
	truth         truth
	coverage      *Coverage
	absent        []roster.Server // the members that are absent when the volume is created
	misconfigured *node           // the server whose configuration differs from the others', or nil
	disks         uint64          // counts the images so far, to give each an id
	cached        bool            // a resync compares the page cache, not the disk, for sectors whose writeback failed
	calm          bool            // faults have stopped
	calmAt        int64
	unwellAt      int64 // when a server last reported a state other than healthy
	wellAt        int64 // when all servers were first healthy after the faults
	quiet         int64 // no fault strikes before this time
	idleEnd       int64 // the clients pause until then
	idleNext      int64 // when the clients' next pause begins
	failure       *Failure
	trace         [traceMax]trace
	traced        int
	writer        wire.Writer // encodes the frames that are sent as bytes
	frame         []byte
	Log           func(string) // if not nil, is called with each line of the trace as it happens
	onEffects     func(*node)  // called with a node's effects pending, before they are carried out; may be nil
}

const nodesMax = 5

// Failure describes the rule that a simulated run has broken, with its seed and the end of its trace.
type Failure struct {
	Seed  uint64
	Rule  string
	Text  string
	Trace []string
}

func (f *Failure) Error() string {
	return fmt.Sprintf("seed %d: rule %q: %s\n  %s", f.Seed, f.Rule, f.Text, strings.Join(f.Trace, "\n  "))
}

// trace is one log line, formatted only when it is shown.
type trace struct {
	at     int64
	n      int8
	format string
	args   [4]any
	used   int
}

func (s *Sim) logf(n int8, format string, args ...any) {
	t := &s.trace[s.traced%traceMax]
	s.traced++
	t.at = s.now
	t.n = n
	t.format = format
	t.used = copy(t.args[:], args)
	if s.Log != nil {
		s.Log(t.String())
	}
}

func (t *trace) String() string {
	who := "-"
	if t.n >= 0 {
		who = string(rune('a' + t.n))
	}
	return fmt.Sprintf("%10.3fms %s  %s", float64(t.at)/1e6, who, fmt.Sprintf(t.format, t.args[:t.used]...))
}

// fail notes the first broken rule and ends the run.
func (s *Sim) fail(rule, format string, args ...any) {
	if s.failure != nil {
		return
	}
	f := &Failure{Seed: s.Seed, Rule: rule, Text: fmt.Sprintf(format, args...)}
	for i := max(0, s.traced-min(traceShown, traceMax)); i < s.traced; i++ {
		f.Trace = append(f.Trace, s.trace[i%traceMax].String())
	}
	s.failure = f
}

// New prepares the simulated run for a seed. Faults named in opt.Off never strike.
func New(seed uint64, opt Options) *Sim {
	s := &Sim{Seed: seed, coverage: opt.Coverage, cached: opt.KeepCache}
	if s.coverage == nil {
		s.coverage = &Coverage{}
	}
	stream := func(i uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, i)) }
	s.dice = dice{net: stream(1), disk: stream(2), client: stream(3), fault: stream(4), oper: stream(5), node: stream(6), bits: stream(8), time: stream(11), rot: stream(12), sick: stream(13), swap: stream(14), conf: stream(15), full: stream(18), here: stream(19), member: stream(40), absent: stream(60), quiesce: stream(70), detour: stream(80)}
	s.prof = drawProfile(stream(7), opt)
	s.prof.drawHarsh(stream(9), opt)
	if opt.Restless {
		s.prof.drawRestless(stream(10), opt)
	}
	s.prof.drawMajority(stream(16), opt)
	s.prof.drawParted(stream(17), opt)
	s.prof.drawIsolatedOperator(s.dice.here, opt)
	s.prof.drawFlaps(stream(30), opt)
	if !opt.Prompt {
		s.prof.linger = pick(stream(50), 0, peerTimeout/80, peerTimeout/8)
	}
	s.drawQuiescing(opt)
	s.drawMembers(opt)
	s.reqs = append(s.reqs, nil) // ids begin at 1, so that 0 can mean no request
	s.conns = append(s.conns, nil)
	s.truth.init(s)
	s.oper.wild = map[uint64]string{}
	for i := range s.prof.nodes {
		s.nodes = append(s.nodes, newNode(s, i))
	}
	s.drawAbsent(opt)
	s.drawDetours(opt)
	for _, n := range s.nodes {
		d := s.dice.node.Int64N(int64(5 * time.Millisecond))
		if s.prof.init {
			d += s.dice.bits.Int64N(int64(3 * peerTimeout))
		}
		if slices.Contains(roster.IDs(s.absent), n.id) {
			d += s.dice.absent.Int64N(int64(s.prof.length))
		}
		s.at(d, event{what: evStart, n: n.i})
		for _, m := range s.nodes {
			if n.i != m.i {
				s.at(s.dice.net.Int64N(int64(5*time.Millisecond)), event{what: evDial, n: n.i, p: m.i})
			}
		}
	}
	if s.prof.init {
		s.seedImages()
	}
	for i := range s.prof.clients {
		s.addClient(i)
	}
	s.at(int64(s.prof.first), event{what: evFault})
	s.at(int64(s.prof.length), event{what: evCalm})
	s.drawSick(opt)
	s.drawSwap(opt)
	s.drawFull(opt)
	if chance(s.dice.conf, 0.1) && !opt.off(fDiffer) {
		s.prof.differ = 0.3
	}
	s.prof.blunt = chance(s.dice.conf, 0.15)
	return s
}

// Run plays the schedule to its end. It returns the first rule that was broken, or nil.
func (s *Sim) Run() (broken *Failure) {
	defer func() {
		if x := recover(); x != nil {
			s.fail("no panic", "%v\n%s", x, stack())
			broken = s.failure
		}
	}()
	for s.failure == nil && !s.done() {
		if len(s.heap) == 0 {
			s.fail("liveness", "nothing is left to happen")
			break
		}
		s.events++
		if s.events > eventsMax {
			s.fail("liveness", "the schedule does not end after %d events", s.events)
			break
		}
		ev := s.pop()
		s.now = ev.at
		s.dispatch(&ev)
		for len(s.ready) > 0 {
			n := s.ready[0]
			s.ready = s.ready[:copy(s.ready, s.ready[1:])]
			n.queued = false
			n.round()
		}
	}
	if s.failure == nil {
		s.final()
	}
	return s.failure
}

// at schedules ev to happen d nanoseconds of virtual time from now.
func (s *Sim) at(d int64, ev event) {
	s.ord++
	ev.at = s.now + max(d, 0)
	ev.ord = s.ord
	s.heap = append(s.heap, ev)
	h := s.heap
	i := len(h) - 1
	for i > 0 {
		up := (i - 1) / 4
		if !before(&h[i], &h[up]) {
			break
		}
		h[i], h[up] = h[up], h[i]
		i = up
	}
}

func before(a, b *event) bool { return a.at < b.at || a.at == b.at && a.ord < b.ord }

func (s *Sim) pop() event {
	h := s.heap
	top := h[0]
	last := len(h) - 1
	h[0] = h[last]
	h[last] = event{}
	h = h[:last]
	s.heap = h
	i := 0
	for {
		least := i
		c := 4*i + 1
		for end := min(c+4, last); c < end; c++ {
			if before(&h[c], &h[least]) {
				least = c
			}
		}
		if least == i {
			return top
		}
		h[i], h[least] = h[least], h[i]
		i = least
	}
}

// dispatch passes an event to its handler.
func (s *Sim) dispatch(ev *event) {
	var n *node
	switch ev.what {
	case evClient, evFault, evUndo, evOperator, evCalm, evLost, evReply, evInit, evSick, evSwap, evFull, evIsolatedOperator:
	default:
		n = s.nodes[ev.n]
		if ev.run != 0 && (ev.run != n.run || !n.up) {
			return
		}
	}
	switch ev.what {
	case evRound:
		n.scheduled = false
		n.kick()
	case evTick:
		n.kick()
	case evFrame:
		s.arrive(n, ev)
	case evFsynced:
		n.fsynced(ev.a)
	case evApplied:
		n.applyEnd(ev.a)
	case evCheck:
		n.checkpoint(false)
	case evImgSync:
		n.imageSynced(ev.a, ev.b)
	case evHighWater:
		n.writeHighWater()
	case evPump:
		n.pump(ev)
	case evMerge:
		n.expireDetours(s.link(ev.a))
	case evLinkUp:
		s.linkUp(n, ev)
	case evLinkDown:
		s.linkDown(n, ev)
	case evPeerExited:
		n.post(replica.PeerExited{Peer: serverIDs[ev.p]})
	case evDial:
		s.dial(n, s.nodes[ev.p])
	case evCopy:
		n.copyStep(ev)
	case evConn:
		s.connArrives(ev)
	case evOp:
		s.opArrives(ev)
	case evLook:
		n.look(ev)
	case evReply:
		s.reply(ev)
	case evGone:
		s.connGone(ev)
	case evLost:
		s.connLost(ev)
	case evClient:
		s.clients[ev.n].act()
	case evFault:
		s.strike()
	case evSwap:
		s.swap()
	case evFull:
		s.fillUp()
	case evIsolatedOperator:
		s.oper.here.look(s)
	case evSick:
		s.sicken()
	case evUndo:
		s.undo(ev)
	case evStart:
		n.start()
	case evOperator:
		s.oper.act(s)
	case evCalm:
		s.endFaults()
	case evUsurp:
		s.oper.usurped(s, n)
	case evLeft:
		s.oper.left(s, fault(ev.a), n)
	case evSecond:
		s.oper.second(s, n)
	case evInit:
		s.oper.repeatInit(s)
	case evInitStep:
		n.stepInit()
	case evMend:
		n.mendTimer(ev)
	case evQuit:
		s.oper.quit(s, n, ev.a)
	case evCrash:
		if !s.calm && s.now >= s.quiet {
			s.inflict(fCrash, n)
		}
	}
}

// exp draws an exponential time with the given mean.
func exp(r *rand.Rand, mean time.Duration) int64 {
	return int64(min(r.ExpFloat64(), 8) * float64(mean))
}

func chance(r *rand.Rand, p float64) bool { return p > 0 && r.Float64() < p }

// serverIDs are the nodes' names.
var serverIDs = func() (ids [nodesMax]record.ServerID) {
	for i := range ids {
		ids[i] = record.MustServerID(string(rune('a' + i)))
	}
	return ids
}()

func index(id record.ServerID) int8 {
	for i := range serverIDs {
		if serverIDs[i] == id {
			return int8(i)
		}
	}
	return -1
}

func inState(st *wire.State, id record.ServerID) bool {
	return slices.ContainsFunc(st.InSync, func(s roster.Server) bool { return s.ID == id })
}
