package replica

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/promotion"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a restart, or a promotion (promote.go). Does: picks a new epoch, requests every server's
// promise, and answers such requests. Goes to: elect.go.

// candidate is the state of a server that is collecting promises.
type candidate struct {
	why candidacy
	// epoch is the new epoch that the candidate asks the peers to promise.
	// Invariant: it names this server, and equals hard.Promised.
	epoch record.Epoch
	// vote counts the promises.
	// Invariant: it is nil exactly if why is creating.
	vote *roster.Candidacy
	// ownPromised is set once this server's own promise of the epoch is durable. Until then no peer is told the epoch.
	// Invariant: it implies stable.Promised == epoch.
	ownPromised bool
	command     uint64            // the ID of the Promote command to answer
	report      *promotion.Report // the report to return to that Promote command
	settings    roster.Settings   // the changes of the volume's settings that the Promote command asks for
	reason      string            // why the promotion was requested, for the log

	oldMasterDead    bool // the operator asserts that the old master is dead
	handover         bool // the old master is stepping down; its promise is required, since it may have timed out and resumed
	alone            bool // when creating: Init creates the volume without asking any peer
	leaseUntil       Time // when our lease to the old master expires
	awaitStatusUntil Time // when restarting: the end of the wait for the peers' status messages
	promiseUntil     Time // servers that have not promised by then may be excluded
	askedAt          Time // when promises were last asked for
	deadline         Time // promoting: when the promotion times out
	retryAt          Time // when to retry with a higher epoch; 0: never

	// tailFrom is the server whose longer journal is being fetched, and tailRequestAt the time of the next
	// request (adopt.go).
	// Invariant: tailFrom is never this server.
	tailFrom       record.ServerID
	tailRequestAt  Time
	tailProgressAt Time              // when the fetch last made progress
	tailFailed     []record.ServerID // servers that the operator gave up and that failed to send their records; their promises do not count
	ownTail        bool              // stop fetching, and begin the epoch at the end of our own journal
}

type candidacy uint8

const (
	creating   candidacy = iota + 1 // the volume is being created
	restarting                      // the roster's master started again, or was fenced by an unused promise
	promoting                       // by command, handover or takeover
)

func (k candidacy) String() string {
	return [...]string{"", "creating", "restarting", AsksToPromote}[k]
}

// newest returns this server's state, with its roster replaced by the newest roster that came with any promise.
func (c *candidate) newest(r *Replica) wire.State {
	st := r.hard.State
	if c.vote != nil {
		st.Roster = *c.vote.Newest()
	}
	return st
}

// mayRestart makes this server a candidate for a new epoch if the roster names it master but it does not lead, as after
// a restart.
func (r *Replica) mayRestart() {
	st := &r.hard.State
	m, ok := st.Synced(r.cfg.Self)
	if r.role() != wire.RoleSlave || st.Master() != r.cfg.Self || !ok || m != r.me() ||
		!r.intact() || r.deposed(st) || r.diskHangsFor() > r.cfg.PeerTimeout {
		return
	}
	if !r.allSentStatus() && r.now < r.startedAt.Add(r.cfg.PeerTimeout/4) {
		r.wake(r.startedAt.Add(r.cfg.PeerTimeout / 4))
		return // a peer may know of a newer master
	}
	if r.hard.Promised.Server != r.cfg.Self && r.now < r.promisedAt.Add(2*r.cfg.PeerTimeout) {
		return // we have promised another candidate's epoch, which it may still begin
	}
	r.beginCandidacy(&candidate{why: restarting, awaitStatusUntil: r.startedAt.Add(r.cfg.PeerTimeout / 2)})
}

// intact reports whether this server's data allows it to lead without the operator's consent.
func (r *Replica) intact() bool {
	return r.hard.Resync == nil && r.failedImage == nil && r.intactButForImage()
}

// intactButForImage is like intact, but ignores an unfinished resync and a failed image, because a witness that was a
// copy before may have either.
func (r *Replica) intactButForImage() bool {
	return !r.blank() && r.distrustReason == "" && r.splitBy.IsZero() && !r.epochsFull()
}

// promoting reports whether a command is waiting for this server to lead.
func (r *Replica) promoting() bool { return r.candidate != nil && r.candidate.command != 0 }

// deposed reports whether a peer knows a newer epoch than st.
func (r *Replica) deposed(st *wire.State) bool {
	return slices.ContainsFunc(r.peers, func(p *peer) bool { return p.statusMessage != nil && st.Epoch.Less(p.statusMessage.State.Epoch) })
}

func (r *Replica) allSentStatus() bool {
	return !slices.ContainsFunc(r.peers, func(p *peer) bool { return p.statusMessage == nil })
}

// nextEpoch returns an epoch above every epoch this server has seen.
func (r *Replica) nextEpoch() record.Epoch {
	return record.Epoch{Counter: max(r.hard.Promised.Counter, r.maxEpoch.Counter) + 1, Server: r.cfg.Self}
}

// restart makes a master a candidate for a new epoch, because a peer has promised a higher epoch than its current one.
func (r *Replica) restart() { r.beginCandidacy(&candidate{why: restarting}) }

// beginCandidacy makes our own promise durable, then requests the peers' promises.
func (r *Replica) beginCandidacy(c *candidate) {
	c.epoch = r.nextEpoch()
	c.promiseUntil = r.now.Add(r.cfg.PeerTimeout)
	if c.deadline == 0 { // a retry keeps the command's original deadline
		c.deadline = r.now.Add(5 * r.cfg.PeerTimeout)
	}
	r.resetRole(health.Fact(health.WhyNewEpoch))
	r.candidate = c
	c.ownPromised = false
	c.retryAt = 0
	if c.why != creating {
		c.vote = roster.Stand(c.epoch, r.me(), r.hard.State.Roster)
	}
	r.promise(c.epoch)
	r.note(NoteAsks, "epoch", c.epoch.String(), "why", c.why.String())
	r.saveHard(func() {
		if r.candidate != c {
			return
		}
		c.ownPromised = true
		if c.why == promoting && r.now >= c.deadline {
			r.stepDown(health.Fact(health.WhyOwnPromise))
			return
		}
		for _, p := range r.peers {
			if p.statusMessage != nil {
				r.askPromise(p)
			}
		}
	})
}

// resetRole discards the state of the current role. Commands that wait for a roster change fail with why.
func (r *Replica) resetRole(why health.Reason) {
	if r.master != nil {
		for _, a := range r.master.commands {
			r.result(Result{ID: a.command, Err: ErrFenced, Why: []health.Reason{why}})
		}
	}
	r.abandonFreeze()
	r.master = nil
	r.candidate = nil
	r.slave = slave{floor: r.slave.floor, link: r.slave.link + 1}
	r.dropForwards(nil)
	r.reads.Restart()
	r.stopResync()
	for _, p := range r.peers {
		p.joined = false
		p.joining = false
		p.leaseUntil = 0
		p.promise = nil
	}
}

// promiseOf returns the status message that came with a server's promise, or nil if the server has not promised.
func (r *Replica) promiseOf(id record.ServerID) *wire.StatusMessage {
	if p := r.peer(id); p != nil {
		return p.promise
	}
	return nil
}

func (r *Replica) askPromise(p *peer) {
	if r.candidate.alone || !r.candidate.ownPromised {
		return // no promise is needed, or our own is not durable yet and may never be
	}
	st := r.hard.State
	if r.candidate.why == creating {
		st = r.initialState()
	}
	r.send(p, &wire.Prepare{Epoch: r.candidate.epoch, State: st})
}

// onStatusAsCandidate requests a peer's promise, or steps down if the peer knows of a newer master.
func (r *Replica) onStatusAsCandidate(p *peer, g *wire.StatusMessage) {
	if r.supersedes(&g.State) {
		r.stepDown(health.Fact(health.WhyKnowsEpoch, p.id, g.State.Epoch))
		return
	}
	r.askPromise(p)
}

// supersedes reports whether this candidate is a restarting master, and st shows that another server has become master
// since.
func (r *Replica) supersedes(st *wire.State) bool {
	return r.candidate.why == restarting && r.hard.State.Epoch.Less(st.Epoch) && st.Master() != r.cfg.Self
}

// onPrepare grants or refuses a candidate's request to promise its epoch. After a grant this server rejects older
// epochs at once, but the reply waits until the promise is durable (rule M2).
func (r *Replica) onPrepare(p *peer, q *wire.Prepare) {
	if why := r.refusal(p, q); why.Why != "" {
		m := &wire.Promise{Epoch: q.Epoch, Reason: r.cfg.Say(why), Greeting: *r.statusMessage()}
		m.Greeting.Promised = r.hard.Promised // the epoch that the candidate must exceed
		r.send(p, m)
		return
	}
	if r.hard.Promised != q.Epoch {
		if r.role() != wire.RoleSlave {
			r.stepDown(health.Fact(health.WhyTakesEpoch, p.id, q.Epoch))
		}
		r.leaveMaster()
		r.promise(q.Epoch)
		r.promisedAt = r.now
		r.note(NotePromised, "epoch", q.Epoch.String(), "to", p.id.String())
	}
	session := p.session
	reply := func() {
		if p.session == session && r.hard.Promised == q.Epoch {
			r.send(p, &wire.Promise{Epoch: q.Epoch, OK: true, Greeting: *r.statusMessage()})
		}
	}
	if r.stable.Promised == q.Epoch && len(r.storing) == 0 {
		reply() // a repeated request, and everything in the reply is durable
		return
	}
	r.saveHard(reply)
}

// refusal returns the reason to refuse a candidate's request for a promise, or the zero Reason. Only the first two
// cases and Config.Born matter for safety. The others avoid fencing a master for a candidate that cannot win.
func (r *Replica) refusal(p *peer, q *wire.Prepare) health.Reason {
	st := &r.hard.State
	creates := q.State.Epoch.IsZero()
	differs := r.differs(p.id, creatorFirst(p.id, q.State.MemberIDs()), q.State.Size)
	switch {
	case q.Epoch.Server != p.id:
		return health.Fact(health.WhyNotItsEpoch, q.Epoch, p.id)
	case !r.mayPromise(q.Epoch):
		return health.Fact(health.WhyIsPromised, r.hard.Promised)
	case r.blank() && creates && differs.Why != "":
		return health.Reason{Why: health.WhyConfigs, Cause: &differs}
	case r.blank() && creates && r.distrustReason != "":
		return health.Fact(health.WhyImageNotBlank, r.distrustReason)
	case creates && (!r.blank() || r.cfg.Born):
		return health.Fact(health.WhyExistsIn, r.cfg.Self, st.Epoch)
	case !r.blank() && q.State.UUID != st.UUID:
		return health.Fact(health.WhyOtherHere, r.cfg.Self, st.UUID, q.State.UUID)
	case p.split:
		return health.Fact(health.WhyResolveFirst)
	case newer(st, &q.State) && !inSync(st, p.id):
		return health.Fact(health.WhyOutBy, st.Number, st.Epoch, roster.IDs(st.InSync))
	}
	return health.Reason{}
}

// leaveMaster stops following the current master.
func (r *Replica) leaveMaster() {
	r.slave.joined = false
	r.reads.Lost()
	r.stopResync()
}

// onPromise handles the reply to a Prepare.
func (r *Replica) onPromise(p *peer, m *wire.Promise) {
	g := m.Greeting
	p.statusMessage = &g
	p.incarnation = g.Incarnation
	p.staleStatusMessage = false
	r.observeEpoch(&g)
	r.checkOwnHistory(p, &g)
	c := r.candidate
	if c == nil || m.Epoch != c.epoch {
		return
	}
	if !m.OK {
		r.refused(p, m)
		return
	}
	p.promise = &g
	p.promisedAt = r.now
	if c.vote != nil {
		c.vote.Add(p.server(), g.State.Roster)
	}
}

// refused handles a refused promise, which may call for a higher epoch or end the candidacy.
func (r *Replica) refused(p *peer, m *wire.Promise) {
	c := r.candidate
	st := &m.Greeting.State
	switch {
	case newer(st, &r.hard.State) && (!inSync(st, r.cfg.Self) || r.supersedes(st)):
		r.stepDown(health.Fact(health.WhySays, p.id, m.Reason))
	case c.epoch.Less(m.Greeting.Promised):
		r.outbid()
	case c.command != 0:
		r.stepDown(health.Fact(health.WhyRefuses, p.id, m.Reason))
	default:
		r.setState(p, health.Probe, health.Fact(health.WhyNoPromise, m.Reason))
	}
}

// outbidParts staggers the retries of competing candidates: the nth server by ID waits n*PeerTimeout/outbidParts before
// it tries a higher epoch.
const outbidParts = 16

// outbid schedules a retry with a higher epoch. The delay differs by server, so that two candidates cannot
// outbid each other forever.
func (r *Replica) outbid() {
	rank := 1
	for _, p := range r.peers {
		if p.id.Compare(r.cfg.Self) < 0 {
			rank++
		}
	}
	if r.candidate.retryAt == 0 {
		r.candidate.retryAt = r.now.Add(time.Duration(rank) * r.cfg.PeerTimeout / outbidParts)
	}
	r.wake(r.candidate.retryAt)
}
