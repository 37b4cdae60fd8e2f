package replica

import (
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/replica/pace"
	"github.com/blockrepl/blockrepl/blockrepl/replica/probation"
	"github.com/blockrepl/blockrepl/blockrepl/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// past is that nobody could tell the sum which a peer is compared by.
type past struct {
	asked Time       // when, over this link; 0: it was told
	at    record.Seq // of which number
	end   record.Pos // of the peer's journal
	hole  record.Seq // the damaged record that our own image lacks; 0: it has it
}

// peer is what this server knows of another one.
type peer struct {
	link
	id          record.ServerID
	role        roster.Role
	incarnation record.Incarnation // that it told last
	lastHeard   Time
	lastRefusal Time // rate of greetings sent back to a sender of an old epoch
	// known is what was remembered of it when the link opened; zero: nothing. Its
	// greetings are compared with that, since what it acknowledges over this link
	// it cannot have forgotten, and a greeting may be older than that.
	known   wire.Memory
	promise *wire.Greeting  // of the epoch that this candidate takes, with what it said; nil: none
	pledged Time            // when it gave that, or gave it again
	split   bool            // it stands on the other side of a split brain, as far as is known
	clients *writers.Table  // who writes on that side, as it said last; nil: it has not
	parted  record.Seq      // through this number the two sides agree
	sideOf  record.ServerID // that side's master
	foreign bool            // what it holds is another volume, or cannot be this one
	vowed   bool            // it stopped in order: it will not be promoted before it was joined again

	state  health.PeerState
	reason health.Reason // why; zero: there is no more to say
	since  Time

	// As its master. durable survives a lost link: what was fsynced stays so.
	//
	// Invariant: durable > 0 only if ackEpoch is the present epoch and the peer's
	// journal equalled ours up to durable when it said so.
	ackEpoch record.Epoch
	durable  record.Seq
	applied  record.Seq
	moved    Time // when durable last grew, or it was last given more than it had, or first waited for
	// stalled is since when it takes nothing, over one link after the other; 0: it took
	// something since, or was away for long.
	stalled   Time
	resyncing bool
	answered  Time              // when the newest heartbeat was sent that it has answered
	back      probation.Account // where it is not in sync
	outrun    pace.Outrun       // likewise
	lost      []health.Reason   // why it is being left out, for the log; nil: it is not, or that was told
	free      int64
	image     wire.Room
	full      Time // since when it has had no room, in sync; 0: it has
	crowded   bool // it was left out for that, and must have more to come back (roomAgain)
	shed      bool // records that it lacks were given up for want of room, since it was last joined
}

// link is what holds for one session with a peer. Its zero value: there is none.
type link struct {
	session   uint64
	greeting  *wire.Greeting // the newest; nil before the first
	greetedAt Time           // when it came
	asked     bool           // a Query is unanswered
	askedAt   Time
	// stale: the greeting is older than the epoch that this server leads. The peer
	// may have gone far since, so it is asked again (askedAt) before it is joined.
	stale bool
	disk  wire.Disk  // as it said last; for people
	named record.Seq // the newest change of this side's clients that it was sent, in a split brain

	joined   bool // it answered Join in this epoch
	joining  bool // Join is sent or being prepared
	refused  Time // when it refused to join; 0: it did not, or joined since
	past     past
	state0   uint64        // the number of the roster in the Join
	toldAt   Time          // when it was last sent a roster
	streamed record.Seq    // the sender's cursor may go up to here
	gather   Time          // records wait for more until then (an asynchronous copy); 0: none do
	told     record.Seq    // the commit number
	wants    bool          // has clients or reads waiting: tell it commit numbers at once
	forwards uint64        // Forwards taken
	zeroes   wire.Zeroes   // what it said of the trims that it forwards, the last time
	round    uint64        // of reads, which waits for the lease; 0: none
	lease    Time          // it will not be promoted before
	granted  time.Duration // how long its newest lease lasts, at most PeerTimeout; 0: there was none
	// needsCopy: it is in sync and lost what it held, so it is resynced once it is forgotten.
	needsCopy bool
}

// peer finds a member, nil for a stranger.
func (r *Replica) peer(id record.ServerID) *peer {
	for _, p := range r.peers {
		if p.id == id {
			return p
		}
	}
	return nil
}

// setPeers follows the list of members.
func (r *Replica) setPeers(members []roster.Member) {
	var peers []*peer
	for _, m := range members {
		if m.ID == r.cfg.Self {
			continue
		}
		p := r.peer(m.ID)
		if p == nil {
			p = &peer{id: m.ID, state: health.Down, reason: health.Fact(health.WhyNoLinkYet), since: r.now}
		}
		if p.role = m.Role; m.Role != roster.Copy {
			p.back.At = probation.Behind
		}
		peers = append(peers, p)
	}
	slices.SortFunc(peers, func(a, b *peer) int { return a.id.Compare(b.id) })
	for _, p := range r.peers {
		if slices.Contains(peers, p) {
			continue
		}
		if p.session != 0 { // it may be added again
			r.strangers = append(r.strangers, stranger{LinkUp: LinkUp{p.id, p.session, p.incarnation}, since: r.now})
		}
	}
	r.peers = peers
}

func (r *Replica) setState(p *peer, s health.PeerState, reason health.Reason) {
	if p.state == s {
		p.reason = reason
		return
	}
	p.state, p.reason, p.since = s, reason, r.now
	if r.role() == wire.RoleMaster || s == health.Down {
		r.note(NotePeerIs+s.String(), "peer", p.id.String(), "reason", []health.Reason{reason}, "seq", uint64(p.durable))
	}
}

func (r *Replica) send(p *peer, m wire.Message) {
	if p.session == 0 {
		return
	}
	r.out.Sends = append(r.out.Sends, Send{p.id, p.session, m})
}

func (r *Replica) closeLink(p *peer, reason health.Reason) {
	if p.session == 0 {
		return
	}
	r.out.CloseLinks = append(r.out.CloseLinks, CloseLink{p.id, p.session, reason})
	r.unlink(p, reason)
}

func (r *Replica) linkUp(ev LinkUp) {
	r.strangers = slices.DeleteFunc(r.strangers, func(s stranger) bool { return s.Peer == ev.Peer })
	p := r.peer(ev.Peer)
	if p == nil {
		r.strangers = append(r.strangers, stranger{LinkUp: ev, since: r.now})
		// It may count us in: it can tell people then that its list is another.
		r.out.Sends = append(r.out.Sends, Send{ev.Peer, ev.Session, r.greeting()})
		return
	}
	if p.session != 0 {
		r.unlink(p, health.Fact(health.WhyNewerLink))
	}
	p.link = link{session: ev.Session}
	p.incarnation, p.lastHeard, p.known = ev.Incarnation, r.now, r.memory.Of(p.id)
	p.vowed, p.moved, p.back.Stops = false, r.now, false
	if r.now.Sub(p.since) > r.cfg.PeerTimeout {
		p.stalled = 0
	}
	r.setState(p, health.Probe, health.Reason{})
	r.send(p, r.greeting())
	if r.disk.Need > 0 {
		r.send(p, new(r.disk))
	}
}

func (r *Replica) linkDown(ev LinkDown) {
	r.strangers = slices.DeleteFunc(r.strangers, func(s stranger) bool { return s.Session == ev.Session })
	if p := r.peer(ev.Peer); p != nil && p.session == ev.Session {
		reason := health.Told(ev.Reason)
		if ev.Reason == "" {
			reason = health.Fact(health.WhyLinkClosed)
		}
		r.unlink(p, reason)
	}
}

// meet uses the links to servers that turned out to be members after they were linked.
// What those said meanwhile was dropped, so they are asked to begin anew.
func (r *Replica) meet() {
	for _, s := range slices.Clone(r.strangers) {
		if p := r.peer(s.Peer); p != nil {
			r.linkUp(s.LinkUp)
			r.send(p, &wire.Query{})
		}
	}
}

// unlink forgets what holds for a session only.
func (r *Replica) unlink(p *peer, reason health.Reason) {
	if p.stalled == 0 && r.master != nil && p.joined && r.lags(p) {
		p.stalled = p.moved
	}
	p.link = link{}
	r.setState(p, health.Down, reason)
	if r.role() == wire.RoleSlave && r.slave.master == p.id {
		r.leaveMaster()
	}
	if r.stopID != 0 && r.stopTo == p.id {
		id := r.stopID // it stops too, or is gone: another one, or nobody, takes over
		r.stopID = 0
		r.stop(Stop{ID: id, Handover: true})
	}
}

// greeting says what this server holds. A candidacy that is not durable yet is not told:
// the disk may hang, and who hears of a newer epoch gives up its own. Nor is a new life:
// after a power cut the old one would vote again, which a master had counted out.
func (r *Replica) greeting() *wire.Greeting {
	promised := r.hard.Promised
	if r.role() == wire.RoleCandidate && !r.candidate.own {
		promised = r.stable.Promised
	}
	return &wire.Greeting{
		Name: r.cfg.Create.Name, UUID: r.hard.State.UUID, Incarnation: r.stable.Incarnation(r.cfg.Incarnation),
		State: r.hard.State, Promised: promised, Following: r.stable.Following,
		History: slices.Clone(r.hard.History), Last: r.durablePos(), First: r.first,
		Checkpoint: r.hard.Checkpoint, Applied: r.applied, Committed: r.commit, Role: r.role(),
		Resyncing: r.resyncing(), Forgot: r.forgot != "", SplitBrain: !r.splitBy.IsZero(),
		Size: r.cfg.Create.Size, Memory: slices.Clone(r.memory.Servers), Free: r.free,
		Servers: creatorFirst(r.cfg.First, r.cfg.Create.MemberIDs()),
	}
}

// durablePos is the end of what is fsynced here.
func (r *Replica) durablePos() record.Pos {
	sum, ok := r.sums.At(r.durable)
	if !ok {
		panic(fmt.Sprintf("blockrepl: bug: sum of number %d is forgotten; last is %d", r.durable, r.last.Seq))
	}
	return record.Pos{Seq: r.durable, Sum: sum}
}

// onGreeting compares the other server's past with ours and does what our role
// asks for.
func (r *Replica) onGreeting(p *peer, g *wire.Greeting) {
	why := r.stranger(g)
	if p.foreign = why.Why != ""; p.foreign {
		r.setState(p, health.Down, why)
		return
	}
	p.greeting, p.greetedAt, p.incarnation = g, r.now, g.Incarnation
	p.asked, p.stale, p.needsCopy = false, false, false
	r.learnMembers(g)
	r.hearEpoch(g)
	r.hearMemory(p, g)
	r.hearAnnounced(p, g)
	apart := r.split(p, g)
	r.surveyed(p)
	if apart {
		return
	}
	switch r.role() {
	case wire.RoleMaster:
		r.greetedMaster(p, g)
	case wire.RoleCandidate:
		r.greetedCandidate(p, g)
	case wire.RoleSlave:
		r.setState(p, health.Live, health.Reason{})
		r.mayCreate()
	}
}

// hearEpoch remembers the newest epoch that anyone told of: what comes next is above it.
func (r *Replica) hearEpoch(g *wire.Greeting) {
	for _, e := range []record.Epoch{g.Promised, g.State.Epoch} {
		if r.heard.Less(e) {
			r.heard = e
		}
	}
}

// stranger says why g is of another volume, or nothing.
func (r *Replica) stranger(g *wire.Greeting) health.Reason {
	if g.Name != r.cfg.Create.Name {
		return health.Fact(health.WhyOtherName, health.Name(g.Name))
	}
	if !r.blank() && !g.UUID.IsZero() && g.UUID != r.hard.State.UUID {
		return health.Fact(health.WhyOtherUUID, g.UUID, r.hard.State.UUID)
	}
	if len(g.History) > HistoryMax {
		return health.Fact(health.WhyManyEpochs, len(g.History))
	}
	return health.Reason{}
}

// onLeaving hears that a server stops taking part.
func (r *Replica) onLeaving(p *peer, m *wire.Leaving) {
	reason := health.Told(m.Reason)
	if m.Restart {
		reason = health.Fact(health.WhyStops, m.Reason)
	}
	r.note(NotePeerLeaves, "peer", p.id.String(), "reason", []health.Reason{reason}, "failed", m.Failed)
	p.vowed = p.vowed || p.joined && r.role() == wire.RoleMaster && m.Vow == r.epoch()
	p.joined, p.joining, p.lease = false, false, 0
	p.greeting, p.back.Stops = nil, m.Restart
	if m.Restart { // somebody sees to it
		p.back.Forgive()
	}
	r.setState(p, health.Down, reason)
	if m.Failed {
		p.lastHeard = r.now.Add(-r.cfg.PeerTimeout - time.Nanosecond)
	}
	if m.Restart && r.role() == wire.RoleMaster {
		r.missing(p, false) // it said good-bye: nobody has to find out by its silence
	}
}
