package replica

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/replica/promotion"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a start, a command, or nobody leading for long. Does: takes a new epoch, and asks
// every server for its promise; gives such promises to others. Goes to: elect.go.

// candidate is a server that asks for promises.
type candidate struct {
	why     candidacy
	epoch   record.Epoch
	vote    *roster.Candidacy // nil while it creates the volume
	own     bool              // our own promise is durable; others do not hear of it before
	command uint64            // the Promote to answer
	report  *promotion.Report // of the Promote

	asserted bool // people say that the old master is dead
	handover bool // the old master steps down for us: begun only with its promise, for it may have given up waiting
	alone    bool // creating: by Init, without asking anyone
	lease    Time // when our lease to the old master expires
	wait     Time // restarting: how long to wait for the peers' greetings
	until    Time // who has not promised by then may be left out
	asked    Time // when promises were last asked for
	give     Time // promoting: it fails then
	retry    Time // ask for a higher epoch then; 0: no

	// adopt.go: whose longer journal end is being fetched, when it is asked for again.
	tail    record.ServerID
	tailAt  Time
	tailing Time              // since when it has sent nothing
	mute    []record.ServerID // excluded, and did not send theirs: their promises count for nothing
	ownTail bool              // none is fetched any more
}

type candidacy uint8

const (
	creating   candidacy = iota + 1 // the volume comes into being
	restarting                      // the roster's master started again, or was fenced by an unused promise
	promoting                       // by a command, for a master that stops, or because nobody leads (takeover.go)
)

func (k candidacy) String() string {
	return [...]string{"", "creating", "restarting", "promoting"}[k]
}

// newest is the newest state that was heard of with a promise.
func (c *candidate) newest(r *Replica) wire.State {
	st := r.hard.State
	if c.vote != nil {
		st.Roster = *c.vote.Newest()
	}
	return st
}

// mayRestart takes a new epoch when the roster names this server master.
func (r *Replica) mayRestart() {
	st := &r.hard.State
	m, ok := st.Synced(r.cfg.Self)
	if r.role() != wire.RoleSlave || st.Master() != r.cfg.Self || !ok || m != r.me() ||
		!r.whole() || r.deposed(st) || r.diskHangsFor() > r.cfg.PeerTimeout {
		return
	}
	if !r.allGreeted() && r.now < r.born.Add(r.cfg.PeerTimeout/4) {
		r.wake(r.born.Add(r.cfg.PeerTimeout / 4))
		return // someone may know that the mastership has passed on
	}
	if r.hard.Promised.Server != r.cfg.Self && r.now < r.promisedAt.Add(2*r.cfg.PeerTimeout) {
		return // whoever holds our promise may be using it
	}
	r.beginCandidacy(&candidate{why: restarting, wait: r.born.Add(r.cfg.PeerTimeout / 2)})
}

// whole reports whether this server may lead without people's word, as far as it depends on what it holds.
func (r *Replica) whole() bool {
	return !r.blank() && r.forgot == "" && r.hard.Resync == nil && r.splitBy.IsZero() && !r.historyFull()
}

// promoting reports whether people wait for this server to lead.
func (r *Replica) promoting() bool { return r.candidate != nil && r.candidate.command != 0 }

// deposed reports whether a peer knows a newer epoch than st.
func (r *Replica) deposed(st *wire.State) bool {
	return slices.ContainsFunc(r.peers, func(p *peer) bool { return p.greeting != nil && st.Epoch.Less(p.greeting.State.Epoch) })
}

func (r *Replica) allGreeted() bool {
	return !slices.ContainsFunc(r.peers, func(p *peer) bool { return p.greeting == nil })
}

// nextEpoch is above all that this server has heard of.
func (r *Replica) nextEpoch() record.Epoch {
	return record.Epoch{Counter: max(r.hard.Promised.Counter, r.heard.Counter) + 1, Server: r.cfg.Self}
}

// restart takes a new epoch for a mastership that cannot go on in its own.
func (r *Replica) restart() { r.beginCandidacy(&candidate{why: restarting}) }

// beginCandidacy begins a candidacy: first our own promise, durable.
func (r *Replica) beginCandidacy(c *candidate) {
	c.epoch = r.nextEpoch()
	c.until = r.now.Add(r.cfg.PeerTimeout)
	if c.give == 0 { // else it asks for another epoch, for the same command
		c.give = r.now.Add(5 * r.cfg.PeerTimeout)
	}
	r.standAside(health.Fact(health.WhyNewEpoch))
	r.candidate = c
	c.own, c.retry = false, 0
	if c.why != creating {
		c.vote = roster.Stand(c.epoch, r.me(), r.hard.State.Roster)
	}
	r.promise(c.epoch)
	r.note(NoteAsks, "epoch", c.epoch.String(), "why", c.why.String())
	r.saveHard(func() {
		if r.candidate != c {
			return
		}
		c.own = true
		if c.why == promoting && r.now >= c.give {
			r.stepDown(health.Fact(health.WhyOwnPromise))
			return
		}
		for _, p := range r.peers {
			if p.greeting != nil {
				r.askPromise(p)
			}
		}
	})
}

// standAside ends what this server did in another role. Commands that wait for a change of the
// roster are told why it will not come.
func (r *Replica) standAside(why health.Reason) {
	if r.master != nil {
		for _, a := range r.master.asked {
			r.result(Result{ID: a.command, Err: ErrFenced, Why: []health.Reason{why}})
		}
	}
	r.master, r.candidate = nil, nil
	r.slave = slave{floor: r.slave.floor, link: r.slave.link + 1}
	r.dropForwards(nil)
	r.reads.Anew()
	r.stopResync()
	for _, p := range r.peers {
		p.joined, p.joining, p.lease, p.promise = false, false, 0, nil
	}
}

// pledge is what a server said with its promise to this candidate; nil: it has given none.
func (r *Replica) pledge(id record.ServerID) *wire.Greeting {
	if p := r.peer(id); p != nil {
		return p.promise
	}
	return nil
}

func (r *Replica) askPromise(p *peer) {
	if r.candidate.alone || !r.candidate.own {
		return // nobody's is needed; or not before our own, which may never be durable
	}
	st := r.hard.State
	if r.candidate.why == creating {
		st = r.unborn()
	}
	r.send(p, &wire.Prepare{Epoch: r.candidate.epoch, State: st})
}

// greetedCandidate asks a server for its promise, unless it knows a mastership
// that began after the one that would be restarted.
func (r *Replica) greetedCandidate(p *peer, g *wire.Greeting) {
	if r.supersedes(&g.State) {
		r.stepDown(health.Fact(health.WhyKnowsEpoch, p.id, g.State.Epoch))
		return
	}
	r.askPromise(p)
}

// supersedes reports whether another server's mastership began after the one that this server would
// restart.
func (r *Replica) supersedes(st *wire.State) bool {
	return r.candidate.why == restarting && r.hard.State.Epoch.Less(st.Epoch) && st.Master() != r.cfg.Self
}

// onPrepare gives or refuses a promise. Once it is given nothing of an older
// epoch is accepted here; it is durable before it is said.
func (r *Replica) onPrepare(p *peer, q *wire.Prepare) {
	if why := r.refusal(p, q); why.Why != "" {
		m := &wire.Promise{Epoch: q.Epoch, Reason: r.cfg.Say(why), Greeting: *r.greeting()}
		m.Greeting.Promised = r.hard.Promised // a higher one is needed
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
	give := func() {
		if p.session == session && r.hard.Promised == q.Epoch {
			r.send(p, &wire.Promise{Epoch: q.Epoch, OK: true, Greeting: *r.greeting()})
		}
	}
	if r.stable.Promised == q.Epoch && len(r.storing) == 0 {
		give() // asked again, and all that it says is durable
		return
	}
	r.saveHard(give)
}

// refusal says why a promise is not given, or nothing. But for the first two reasons a promise would do
// no harm, and no good either: it would stop a master for a candidate that cannot lead.
func (r *Replica) refusal(p *peer, q *wire.Prepare) health.Reason {
	st, creates := &r.hard.State, q.State.Epoch.IsZero()
	differs := r.differs(p.id, creatorFirst(p.id, q.State.MemberIDs()), q.State.Size)
	switch {
	case q.Epoch.Server != p.id:
		return health.Fact(health.WhyNotItsEpoch, q.Epoch, p.id)
	case !r.mayPromise(q.Epoch):
		return health.Fact(health.WhyIsPromised, r.hard.Promised)
	case r.blank() && creates && differs.Why != "":
		return health.Reason{Why: health.WhyConfigs, Cause: &differs}
	case r.blank() && creates && r.forgot != "":
		return health.Fact(health.WhyImageFilled, r.forgot)
	case !r.blank() && creates:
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

// leaveMaster stops following whoever is followed now.
func (r *Replica) leaveMaster() {
	r.slave.joined = false
	r.reads.Lost()
	r.stopResync()
}

// onPromise counts a promise, or learns why there is none.
func (r *Replica) onPromise(p *peer, m *wire.Promise) {
	g := m.Greeting
	p.greeting, p.incarnation, p.stale = &g, g.Incarnation, false
	r.hearEpoch(&g)
	r.hearMemory(p, &g)
	c := r.candidate
	if c == nil || m.Epoch != c.epoch {
		return
	}
	if !m.OK {
		r.refused(p, m)
		return
	}
	p.promise, p.pledged = &g, r.now
	if c.vote != nil {
		c.vote.Hear(p.server(), g.State.Roster)
	}
}

// refused learns from a refusal: a higher counter is needed, or the candidacy is over.
func (r *Replica) refused(p *peer, m *wire.Promise) {
	c, st := r.candidate, &m.Greeting.State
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

// outbidParts: the candidate with the lowest id waits for this part of PeerTimeout,
// the next one for two, and so on.
const outbidParts = 16

// outbid takes a higher epoch a little later: of two candidates that refuse each
// other the one that is first to do so gets the other's promise, or they would go on
// for ever.
func (r *Replica) outbid() {
	rank := 1
	for _, p := range r.peers {
		if p.id.Compare(r.cfg.Self) < 0 {
			rank++
		}
	}
	if r.candidate.retry == 0 {
		r.candidate.retry = r.now.Add(time.Duration(rank) * r.cfg.PeerTimeout / outbidParts)
	}
	r.wake(r.candidate.retry)
}
