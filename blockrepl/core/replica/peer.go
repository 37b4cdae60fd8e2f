package replica

import (
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/pace"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/probation"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// failedMatch records that the master could not read the checksum of the last record that it has in common with a
// joining peer.
type failedMatch struct {
	failedAt Time       // when the lookup failed on this link; 0: it did not
	at       record.Seq // the number of the record that was looked up
	end      record.Pos // the end of the peer's journal
	hole     record.Seq // the damaged record, if our own image lacks it too
}

// peer is this server's view of another member.
type peer struct {
	linkState
	id          record.ServerID
	role        roster.Role
	incarnation record.Incarnation // as last announced
	lastHeard   Time
	mutedAt     Time // when its link reported silence; 0: the peer was heard since
	lastRefusal Time // rate-limits the status messages that fence an old master
	// remembered is the peer's journal position as we remembered it when the link opened, or zero. Status messages are
	// checked against it rather than the current memory, because a status message may be older than an acknowledgement
	// on the same link.
	remembered    wire.Memory
	promise       *wire.StatusMessage // the status message in its promise to this candidate; nil: no promise
	promisedAt    Time                // when that promise last arrived
	split         bool                // it is known to be on the other side of a split brain
	clients       *writers.ClientMap  // the other side's client map; nil: not received. Invariant: it is nil unless split.
	stayers       []writers.Bar       // the Stayers of that map as it was received; valid only while clients is not nil
	agreedThrough record.Seq          // in a split brain: the last record that both sides share
	sideMaster    record.ServerID     // in a split brain: the master of the peer's side
	foreign       bool                // it holds a different or incompatible volume
	vowed         bool                // it stopped gracefully and will not be promoted before it rejoins
	admissions    int                 // how often this server has seen it enter the in-sync set

	state  health.PeerState
	reason health.Reason // explains state; may be zero
	since  Time

	// The remaining fields are used on the master. durable survives a lost link, as fsynced records do.
	//
	// Invariant: on a master, a peer that is joined or has durable > 0 has this epoch as ackEpoch.
	// Invariant: on a master, durable <= last.Seq.
	ackEpoch   record.Epoch
	durable    record.Seq
	applied    record.Seq
	progressAt Time // when durable last grew, or the peer last began to owe an acknowledgement
	// stalledSince is the start of a stall that spans reconnects. Progress or a long absence resets it to 0.
	stalledSince   Time
	resyncing      bool
	answeredBeat   Time              // send time of the newest heartbeat it has answered
	probation      probation.Account // decides when the peer may return, while it is out of sync
	catchUp        pace.CatchUp      // measures how fast the peer catches up, while it is out of sync
	excludeReasons []health.Reason   // why it is being excluded, until that is logged
	freeBytes      int64
	imageSpace     wire.ImageSpace
	fullSince      Time // when it ran out of space while in sync; 0: it has space
	excludedFull   bool // it was excluded for being full, and needs spaceAgain to return
	recordsShed    bool // since it last joined, records that it lacks were dropped to free space
}

// linkState is the per-session state of a peer. It is zero while there is no session.
//
// Invariant: without a session there is no status message, join or lease.
type linkState struct {
	session       uint64
	hung          bool                // it has announced that its journal hangs
	quiesceOffer  Time                // the master's offer to quiesce that the peer has agreed to
	statusMessage *wire.StatusMessage // the peer's newest status message; nil before the first
	// borrows is set if the peer follows from before the start of our journal, so that it gets the older records from
	// other servers through us. borrowFailed is set if no other server had those records.
	borrows, borrowFailed bool

	// queuedNext is Next of the link's last Queued event, which holds until queuedUntil.
	queuedNext  record.Seq
	queuedUntil Time

	statusAt Time // when statusMessage arrived
	// emptied is set if the peer's status message says that it never had the volume, although our roster has it in
	// sync. The roster is checked because such a message may also date from before the volume's creation.
	emptied  bool
	querying bool // a Query is unanswered
	askedAt  Time
	// statusResentAt is when we last repeated our status message, because the peer had sent none.
	statusResentAt Time
	// staleStatusMessage is set if the peer's status message predates our epoch. The peer may have advanced since, so
	// it is queried (askedAt) before it is joined.
	staleStatusMessage bool
	disk               wire.Disk // as last announced, for status
	// yieldedAt is when the peer, as master, asked this server to take over because the peer's disk was full; 0: it did
	// not.
	yieldedAt Time
	// declinedAt is when the peer last refused to take over from this master; 0: it did not.
	declinedAt Time
	// urged is set if this master has asked the peer again to take over, after the peer refused.
	urged     bool
	reluctant bool // the peer refused to take over only because its image was repaired lately
	// turnedDownAt is when this server last refused to take over as master from the peer; 0: it did not.
	turnedDownAt  Time
	clientMapSent record.Seq // in a split brain: AsOf of the last client map sent to the peer

	// Invariant: at most one of joined and joining is true, and neither on a slave or candidate.
	// Invariant: while joined, streamed <= last.Seq and commitSent <= commit.
	joined       bool // it answered Join in this epoch
	joining      bool // Join is sent or being prepared
	refusedAt    Time // when it refused to join; 0: it did not, or joined since
	failedMatch  failedMatch
	joinRoster   uint64      // the number of the roster in the Join
	rosterSentAt Time        // when it was last sent a roster
	streamed     record.Seq  // the last record that may be streamed to the peer
	batchDue     Time        // when the batch for an asynchronous copy is due; 0: no batch
	commitSent   record.Seq  // the last commit number sent
	hasClients   bool        // it serves clients, so it gets commit numbers without delay
	forwards     uint64      // Forward frames received
	zeroes       wire.Zeroes // its latest announcement of no-op trims
	readRound    uint64      // the ID of the peer's ReadIndex request that waits for our lease; 0: none
	readRoundAt  Time        // when that request first arrived
	leaseUntil   Time        // it will not be promoted before this time
	// leaseLength is how long its newest lease lasts, or 0 if there was none.
	// Invariant: leaseLength <= PeerTimeout.
	leaseLength time.Duration
	// needsCopy: it is in sync but has lost data, and will be resynced once it is excluded.
	needsCopy bool
	failed    bool // it reported that its journal or image has failed
}

// peer returns the peer with this ID, or nil.
func (r *Replica) peer(id record.ServerID) *peer {
	for _, p := range r.peers {
		if p.id == id {
			return p
		}
	}
	return nil
}

// setPeers makes the peer list match members. Peers on the other side of a split brain stay in the list, because
// removing them would not resolve the split brain.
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
		p.role = m.Role
		if m.Role != roster.Copy {
			p.probation.At = probation.Behind
		}
		peers = append(peers, p)
	}
	for _, p := range r.peers {
		if p.split && !slices.Contains(peers, p) {
			peers = append(peers, p)
		}
	}
	slices.SortFunc(peers, func(a, b *peer) int { return a.id.Compare(b.id) })
	for _, p := range r.peers {
		if slices.Contains(peers, p) {
			continue
		}
		if p.session != 0 { // keep the link, because the server may be added again
			r.nonMembers = append(r.nonMembers, nonMember{LinkUp: LinkUp{p.id, p.session, p.incarnation}, since: r.now})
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

func (r *Replica) closeLink(p *peer, reason health.Reason) {
	if p.session == 0 {
		return
	}
	r.out.CloseLinks = append(r.out.CloseLinks, CloseLink{p.id, p.session, reason})
	r.unlink(p, reason)
}

func (r *Replica) linkUp(ev LinkUp) {
	r.nonMembers = slices.DeleteFunc(r.nonMembers, func(s nonMember) bool { return s.Peer == ev.Peer })
	p := r.peer(ev.Peer)
	if p == nil {
		r.nonMembers = append(r.nonMembers, nonMember{LinkUp: ev, since: r.now})
		// The non-member may consider us a member. Our status message allows it to report the mismatch.
		r.out.Sends = append(r.out.Sends, Send{ev.Peer, ev.Session, r.statusMessage()})
		return
	}
	if p.session != 0 {
		r.unlink(p, health.Fact(health.WhyNewerLink))
	}
	p.linkState = linkState{session: ev.Session}
	p.incarnation, p.lastHeard, p.mutedAt, p.remembered = ev.Incarnation, r.now, 0, r.memory.Of(p.id)
	p.vowed = false
	p.progressAt = r.now
	p.probation.Stops = false
	if r.now.Sub(p.since) > r.cfg.PeerTimeout {
		p.stalledSince = 0
	}
	r.setState(p, health.Probe, health.Reason{})
	r.send(p, r.statusMessage())
	if r.disk.Need > 0 {
		r.send(p, new(r.disk))
	}
}

func (r *Replica) linkDown(ev LinkDown) {
	r.nonMembers = slices.DeleteFunc(r.nonMembers, func(s nonMember) bool { return s.Session == ev.Session })
	if p := r.peer(ev.Peer); p != nil && p.session == ev.Session {
		reason := health.Quote(ev.Reason)
		if ev.Reason == "" {
			reason = health.Fact(health.WhyLinkClosed)
		}
		r.unlink(p, reason)
	}
}

// adoptNonMembers takes over the links of non-members that have turned out to be members. Their earlier messages were
// dropped, so it requests a new status message.
func (r *Replica) adoptNonMembers() {
	if !slices.ContainsFunc(r.peers, func(p *peer) bool { return p.session == 0 }) {
		return // all peers are linked; skip the loop, which grows with the cluster
	}
	for _, s := range slices.Clone(r.nonMembers) {
		if p := r.peer(s.Peer); p != nil {
			r.linkUp(s.LinkUp)
			r.send(p, &wire.Query{})
			// Reuse its last status message, because the server ignores the Query if it has removed us too.
			if g := s.statusMessage; g != nil && r.forkedOff(s.Peer, g) {
				r.onStatusMessage(p, g)
			}
		}
	}
}

// unlink discards a peer's per-session state.
func (r *Replica) unlink(p *peer, reason health.Reason) {
	if p.stalledSince == 0 && r.master != nil && p.joined && r.blocksWrites(p) {
		p.stalledSince = p.progressAt
	}
	p.linkState = linkState{}
	r.setState(p, health.Down, reason)
	if r.role() == wire.RoleSlave && r.slave.master == p.id {
		r.leaveMaster()
	}
	r.skipSuccessor(p)
}

// statusMessage describes this server's state. It hides a candidacy that is not durable yet, because a newer epoch
// fences the master even if our disk then hangs. It also hides a new incarnation until that is durable: after
// a power cut the old one, which a master had written off, would vote again.
func (r *Replica) statusMessage() *wire.StatusMessage {
	promised := r.hard.Promised
	if r.role() == wire.RoleCandidate && !r.candidate.ownPromised {
		promised = r.stable.Promised
	}
	return &wire.StatusMessage{
		Name: r.cfg.Create.Name, UUID: r.hard.State.UUID, Incarnation: r.stable.Incarnation(r.cfg.Incarnation),
		State: r.hard.State, Promised: promised, Following: r.stable.Following,
		Epochs: slices.Clone(r.hard.Epochs), Last: r.durablePos(), First: r.first,
		Checkpoint: r.hard.Checkpoint, Applied: r.applied, Committed: r.commit, Role: r.role(),
		Resyncing: r.resyncing(), Distrusted: r.distrustReason != "", SplitBrain: !r.splitBy.IsZero(),
		Size: r.cfg.Create.Size, Memory: r.memory.ToSend(&r.hard.State.Roster), Free: r.freeBytes,
		Servers: creatorFirst(r.cfg.First, r.cfg.Create.MemberIDs()),
	}
}

// durablePos returns the position of the last fsynced record.
func (r *Replica) durablePos() record.Pos {
	sum, ok := r.sums.At(r.durable)
	if !ok {
		panic(fmt.Sprintf("blockrepl: bug: sum of number %d is forgotten; last is %d", r.durable, r.last.Seq))
	}
	return record.Pos{Seq: r.durable, Sum: sum}
}

// onStatusMessage compares the peer's epochs with ours, then acts according to our role.
func (r *Replica) onStatusMessage(p *peer, g *wire.StatusMessage) {
	why := r.volumeMismatch(g)
	p.foreign = why.Why != ""
	if p.foreign {
		r.setState(p, health.Down, why)
		return
	}
	if p.statusMessage == nil {
		r.takeover.why = nil // the last takeover attempt was judged without this peer
	}
	p.statusMessage = g
	p.statusAt = r.now
	p.incarnation = g.Incarnation
	p.emptied = g.UUID.IsZero() && r.hard.State.HasInSync(p.id)
	p.querying = false
	p.staleStatusMessage = false
	p.needsCopy = false
	r.learnMembers(g)
	r.observeEpoch(g)
	r.checkOwnHistory(p, g)
	r.rememberStatusMessage(p, g)
	wasApart := p.split
	apart := r.split(p, g)
	r.onPollAnswer(p)
	if apart || wasApart && r.dismiss(p, g) {
		return
	}
	switch r.role() {
	case wire.RoleMaster:
		r.onStatusAsMaster(p, g)
	case wire.RoleCandidate:
		r.onStatusAsCandidate(p, g)
	case wire.RoleSlave:
		r.setState(p, health.Live, health.Reason{})
		r.detectStepDown(p, g)
		r.mayCreate()
	}
}

// observeEpoch tracks the highest epoch seen, for nextEpoch.
func (r *Replica) observeEpoch(g *wire.StatusMessage) {
	for _, e := range []record.Epoch{g.Promised, g.State.Epoch} {
		if r.maxEpoch.Less(e) {
			r.maxEpoch = e
		}
	}
}

// volumeMismatch returns why g belongs to another volume, or the zero Reason.
func (r *Replica) volumeMismatch(g *wire.StatusMessage) health.Reason {
	if g.Name != r.cfg.Create.Name {
		return health.Fact(health.WhyOtherName, health.Name(g.Name))
	}
	if !r.blank() && !g.UUID.IsZero() && g.UUID != r.hard.State.UUID {
		return health.Fact(health.WhyOtherUUID, g.UUID, r.hard.State.UUID)
	}
	if len(g.Epochs) > EpochsMax {
		return health.Fact(health.WhyManyEpochs, len(g.Epochs))
	}
	return health.Reason{}
}

// onLeaving handles a peer's notice that it is stopping or has failed.
func (r *Replica) onLeaving(p *peer, m *wire.Leaving) {
	reason := health.Quote(m.Reason)
	if m.Restart {
		reason = health.Fact(health.WhyStops, m.Reason)
	}
	r.note(NotePeerLeaves, "peer", p.id.String(), "reason", []health.Reason{reason}, "failed", m.Failed)
	p.vowed = p.vowed || p.joined && r.role() == wire.RoleMaster && m.Vow == r.epoch()
	p.joined = false
	p.joining = false
	p.leaseUntil = 0
	p.statusMessage = nil
	p.probation.Stops = m.Restart
	if m.Restart { // a deliberate restart clears the peer's probation penalty
		p.probation.Forgive()
	}
	r.setState(p, health.Down, reason)
	p.failed = m.Failed
	if m.Failed {
		p.lastHeard = r.now.Add(-r.cfg.PeerTimeout - time.Nanosecond)
	}
	if m.Restart && r.role() == wire.RoleMaster {
		r.excludeIfAbsent(p, false) // no need to wait for peer_timeout
	}
}
