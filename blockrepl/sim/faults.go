package sim

import (
	"math"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// fault is a kind of injected fault, or of operator's command that the simulator issues at random.
type fault uint8

const (
	fCrash            fault = iota // the process is killed
	fPower                         // the machine loses power
	fPause                         // the process stops for a while and does not know it
	fCut                           // a link is cut
	fIsolate                       // a server is isolated in both directions
	fOneWay                        // traffic between two servers is blocked in one direction
	fSlowDisk                      // fsyncs take long
	fSickDisk                      // a journal fsync fails
	fReplace                       // the data directory is replaced by an empty one
	fOldCopy                       // the data directory is an older copy of itself
	fLoseTail                      // the journal silently loses its last records
	fNoSpace                       // the journal runs out of space for a while
	fPromote                       // the operator promotes a server, without a flag
	fOldDead                       // promote --old-master-dead, while the master is dead
	fForget                        // the operator excludes a server, so that writes no longer wait for it
	fStop                          // a graceful stop with handover
	fResize                        // the volume grows
	fUsurp                         // the master is cut off or sleeps, and a slave is promoted
	fLose                          // a frame is lost
	fDouble                        // a frame arrives twice
	fOvertake                      // a frame arrives after later ones
	fMove                          // a client moves to another server and resends its requests
	fCorrupt                       // bits of a frame are flipped
	fBare                          // a client without a token resends its requests
	fWildLoss                      // careless: promote --accept-loss
	fWildDead                      // careless: promote --old-master-dead, even if the master is alive
	fWildForget                    // careless: forget --no-majority, ignoring its warning
	fResolve                       // the operator resolves a split brain
	fInit                          // the operator creates the volume with init
	fSet                           // on_degraded and keep are changed
	fHungDisk                      // fsyncs hang for a while, but the process responds
	fUneven                        // a server starts with another peer_timeout
	fRot                           // journal records become unreadable
	fTwo                           // two operators issue commands on two servers at once
	fSickImage                     // an image fsync, write or read fails, or its disk is full
	fSwapImage                     // a server starts with the wrong image
	fDiffer                        // a server's configuration differs from its peers'
	fMajority                      // the volume runs with on_degraded = majority
	fIsolatedOperator              // a server is cut off together with an operator who follows its advice
	fPartition                     // the servers are partitioned into two groups
	fFullDisk                      // a server's disks fill up, and are emptied later
	fFlap                          // a link goes down and up again and again
	fChoke                         // a link stalls at the first frame that carries a record
	fWitness                       // the last server is a witness
	fMember                        // a server becomes an asynchronous copy, is removed, or becomes a full copy again
	faults
)

var faultNames = [faults]string{"crash", "power", "pause", "cut", "isolate", "one-way", "slow-disk", "sick-disk",
	"replace", "old-copy", "lose-tail", "no-space", "promote", "old-dead", "forget", "stop", "resize", "usurp", "lose", "double", "overtake", "move", "corrupt", "bare",
	"accept-loss", "wild-dead", "wild-forget", "resolve", "init", "set", "hung-disk", "uneven", "rot", "two", "sick-image", "swap-image", "differ", "majority", "stranded", "partition", "full-disk", "flap", "choke", "witness", "member"}

func (f fault) String() string { return faultNames[f] }

// often reports whether f is too frequent to count by server state.
func (f fault) often() bool { return f >= fLose && f <= fBare }

// commanded reports whether f is an act of the operator.
func (f fault) commanded() bool {
	return f >= fPromote && f <= fUsurp || f >= fWildLoss && f <= fSet || f == fTwo || f == fMember
}

// hit counts, for the coverage report, that fault f has struck n in its current state.
func (s *Sim) hit(f fault, n *node) {
	if f.often() {
		s.coverage.frames[f]++
		return
	}
	s.coverage.hit(f, n.state())
}

// strike injects a random fault on a random server, and schedules the next fault.
func (s *Sim) strike() {
	if s.calm {
		return
	}
	r := s.dice.fault
	s.at(exp(r, s.prof.every), event{what: evFault})
	if s.now < s.quiet {
		return
	}
	x := r.Float64() * s.prof.total
	for f := range faults {
		x -= s.prof.weight[f]
		if x < 0 && s.prof.weight[f] > 0 {
			s.inflict(f, s.nodes[r.IntN(len(s.nodes))])
			return
		}
	}
}

// inflict applies fault f to n.
func (s *Sim) inflict(f fault, n *node) {
	r := s.dice.fault
	if f.commanded() {
		s.oper.issueCommand(s, f, n)
		return
	}
	if !n.up {
		return
	}
	short := exp(r, peerTimeout/2)
	long := exp(r, 3*peerTimeout)
	switch f {
	case fCrash, fPower:
		if n.spared > s.now {
			return
		}
		s.hit(f, n)
		s.crash(n, f == fPower)
		s.at(pick(r, short, long), event{what: evStart, n: n.i})
	case fPause:
		s.hit(f, n)
		n.pausedTo = max(n.pausedTo, s.now+pick(r, short, long))
		n.paused = true
		s.logf(n.i, "is paused for %v", time.Duration(n.pausedTo-s.now))
		n.kick()
	case fCut:
		m := s.nodes[r.IntN(len(s.nodes))]
		if l := s.linkOf[n.i][m.i]; l != nil && l.up[l.end(n.i)] {
			s.hit(f, n)
			s.logf(n.i, "link to %v is cut", m.id)
			s.at(short, event{what: evLinkDown, n: n.i, run: n.run, a: l.session})
			s.at(pick(r, 0, short), event{what: evLinkDown, n: m.i, run: m.run, a: l.session})
			if r.IntN(4) == 0 { // Sometimes a firewall refuses connections to m, so n wrongly concludes that m has exited.
				s.at(pick(r, 0, 2*short), event{what: evPeerExited, n: n.i, p: m.i, run: n.run})
			}
		}
	case fIsolate:
		s.hit(f, n)
		s.logf(n.i, "is isolated")
		for _, m := range s.nodes {
			if m != n {
				s.block(n.i, m.i, true)
				s.block(m.i, n.i, true)
			}
		}
		s.at(long, event{what: evUndo, n: n.i, p: -1, a: uint64(f)})
	case fOneWay:
		m := s.nodes[r.IntN(len(s.nodes))]
		if m != n {
			s.hit(f, n)
			s.logf(n.i, "is not heard by %v", m.id)
			s.block(n.i, m.i, true)
			s.at(long, event{what: evUndo, n: n.i, p: m.i, a: uint64(f)})
		}
	case fSlowDisk:
		s.hit(f, n)
		n.slowTo = s.now + long
	case fHungDisk:
		s.hit(f, n)
		n.hungTo = s.now + pick(r, short, long, 4*long)
		s.logf(n.i, "disk hangs for %v", time.Duration(n.hungTo-s.now))
	case fSickDisk:
		if n.spared > s.now {
			return
		}
		s.hit(f, n)
		n.sickDisk = true
		s.at(2*long, event{what: evUndo, n: n.i, a: uint64(f), b: uint64(n.run)})
	case fNoSpace:
		s.hit(f, n)
		if k := r.IntN(1 << 10); k%2 == 0 {
			n.post(replica.Space{Free: int64(k)})
		} else { // only the image's disk is nearly full, and is not measured again
			n.post(replica.Space{Free: s.prof.free, Image: wire.ImageSpace{Bytes: replica.SpaceReserve + int64(k), At: n.app.applied}})
		}
		s.at(long, event{what: evUndo, n: n.i, a: uint64(f), b: uint64(n.run)})
	case fIsolatedOperator:
		s.oper.isolate(s, n)
	case fPartition:
		s.hit(f, n)
		mask := 1 + r.Uint64N(1<<len(s.nodes)-2)
		s.logf(n.i, "is parted from others: groups %0*b", len(s.nodes), mask)
		s.part(mask, true)
		s.at(long, event{what: evUndo, n: n.i, a: uint64(f), b: mask})
	case fFlap, fChoke:
		s.disturbLink(f, n)
	case fReplace, fOldCopy, fLoseTail:
		s.loseData(f, n)
	case fRot:
		s.spoil(n)
	}
}

// part blocks or unblocks traffic between the servers in mask and the rest.
func (s *Sim) part(mask uint64, blocked bool) {
	for i := range s.nodes {
		for j := range s.nodes {
			if mask>>i&1 != mask>>j&1 {
				s.block(int8(i), int8(j), blocked)
			}
		}
	}
}

// undo ends the temporary fault that ev names.
func (s *Sim) undo(ev *event) {
	n := s.nodes[ev.n]
	switch fault(ev.a) {
	case fIsolate, fOneWay:
		for _, m := range s.nodes {
			if m != n && (ev.p < 0 || ev.p == m.i) {
				s.block(n.i, m.i, false)
				if ev.p < 0 {
					s.block(m.i, n.i, false)
				}
			}
		}
		s.logf(n.i, "is heard again")
	case fPartition:
		s.part(ev.b, false)
		s.logf(-1, "the groups hear each other again")
	case fFlap, fChoke:
		s.settle(ev)
	case fSickDisk:
		if n.up && uint64(n.run) == ev.b && n.broken() {
			s.crash(n, false)
			s.at(0, event{what: evStart, n: n.i})
		}
	case fNoSpace:
		if n.up && uint64(n.run) == ev.b {
			n.post(replica.Space{Free: s.prof.free})
		}
	case fFullDisk:
		n.emptied()
	case fRot:
		n.journal.heal(func(p *spot) bool { return p.hard })
	case fSickImage:
		n.recover()
	case fSwapImage:
		if !s.calm {
			n.putBack()
		}
	}
}

// crash kills n's process and discards data that was not durable.
func (s *Sim) crash(n *node, power bool) {
	if !n.up {
		return
	}
	if n.initRun != nil {
		s.coverage.note(ntInitCrash)
	}
	s.logf(n.i, "crashes (power %v), journal durable %v of %v", power, n.journal.durable.last.Seq, n.journal.os.last.Seq)
	n.crashImage(power)
	n.up = false
	n.sickDisk = false
	n.dead = false
	n.ill = false
	n.downAt = s.now
	if n.sick == sickSync || n.sick == sickWrite {
		n.sick = sickNone
	}
	n.hungTo = 0
	s.cutLinks(n, power)
	s.dropConns(n)
	n.journal.crash(s.dice.disk)
	s.oper.crashed(n)
}

// endFaults ends the faults and begins the run's last phase, the calm. All servers run and can connect, but disks may
// still hang, and the operator must repair everything else. A master that --old-master-dead has declared dead stays
// down until that command returns, as the flag requires.
func (s *Sim) endFaults() {
	s.calm = true
	s.calmAt = s.now
	s.logf(-1, "the faults stop; last committed is %d", s.truth.last())
	for i := range s.nodes {
		for j := range s.nodes {
			s.block(int8(i), int8(j), false)
			s.choked[i][j] = false
		}
	}
	for _, n := range s.nodes {
		if n.hungTo > s.now && s.dice.rot.IntN(2) == 0 {
			n.hungTo = math.MaxInt64 // the disk hangs until the operator repairs it
			s.coverage.note(ntHungCalm)
			s.logf(n.i, "disk continues hanging")
		} else {
			n.hungTo = 0
		}
		n.slowTo = 0
		n.sickDisk = false
		n.recover()
		n.journal.heal(func(p *spot) bool { return p.hard && p.Seq > n.journal.durable.hard.Checkpoint })
		if n.paused {
			s.unwellAt = max(s.unwellAt, n.pausedTo) // the events queued for the paused server arrive only at pausedTo
			n.pausedTo = s.now
			n.kick()
		}
		switch {
		case !n.up:
			n.full = 0
			s.at(0, event{what: evStart, n: n.i})
		default:
			n.full = 0
			n.post(replica.Space{Free: s.prof.free})
		}
	}
	s.endSwaps()
	s.configure()
	s.at(int64(operatorLook), event{what: evOperator})
}
