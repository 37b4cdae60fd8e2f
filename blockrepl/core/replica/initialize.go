package replica

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// mayCreate begins the volume's first election once every initial member reports that it never had the volume, and that
// its image is empty or a clone's staging image (rule M1). The initial members are the members other than
// Config.Absent. They are fixed before the first promise, so a creation that one of them has abandoned can never
// commit.
func (r *Replica) mayCreate() {
	if !r.blank() || r.cfg.Born || r.role() != wire.RoleSlave || r.cfg.First != r.cfg.Self || r.distrustReason != "" ||
		!r.hard.Promised.IsZero() && r.hard.Promised.Server != r.cfg.Self || r.lacksContent(r.cfg.Create.UUID) {
		return
	}
	for _, p := range r.peers {
		if _, absent := r.absent(p.id); absent && (p.statusMessage == nil || p.statusMessage.UUID.IsZero()) {
			continue
		}
		if g := p.statusMessage; g == nil || !g.UUID.IsZero() || g.Distrusted || r.differs(p.id, g.Servers, g.Size).Why != "" {
			return // the volume's status tells the operator why it is not created
		}
	}
	if list, next := r.unconfirmed(); len(list) > 0 {
		r.wake(next)
		return
	}
	r.beginCandidacy(&candidate{why: creating})
}

// lacksContent reports whether the volume is a clone or restore that has content before its first record, and this
// server has neither that content nor any record.
func (r *Replica) lacksContent(id record.VolumeID) bool {
	return wire.Prefilled(id) && !r.cfg.Staged && r.last.Seq == 0 && len(r.hard.Epochs) == 0
}

// absent reports whether the volume is being created without the member id. That is allowed only if the remaining
// members form a majority.
func (r *Replica) absent(id record.ServerID) (roster.Server, bool) {
	i := slices.IndexFunc(r.cfg.Absent, func(s roster.Server) bool { return s.ID == id })
	if i < 0 || !roster.CanFound(r.cfg.Create.Members, roster.IDs(r.cfg.Absent)) {
		return roster.Server{}, false
	}
	return r.cfg.Absent[i], true
}

// resendStatus repeats our status message to a linked member that has sent none. A member that missed the volume's
// creation adds the volume only when a status message proves a commit (rule M1), and our message at link-up may have
// come before that commit. A master repeats its status message too (resendRoster), but may die first.
func (r *Replica) resendStatus(p *peer) {
	if p.session != 0 && p.statusMessage == nil && !r.blank() {
		p.statusResentAt = r.now
		r.send(p, r.statusMessage())
	}
}

// seekAbsent resends our status message to the linked members that have sent none, while no master does so. They may
// have missed the volume's creation, and a promotion may need their votes. A member that has refused the volume counts
// as down, and is left alone.
func (r *Replica) seekAbsent() {
	if r.role() == wire.RoleMaster || r.slave.joined {
		return
	}
	for _, p := range r.peers {
		if p.state == health.Probe && r.now.Sub(max(p.since, p.statusResentAt)) >= r.cfg.PeerTimeout/2 {
			r.resendStatus(p)
		}
	}
}

// initialState returns the volume's state before its first epoch.
func (r *Replica) initialState() wire.State {
	base := r.cfg.Create
	base.Number = 0
	base.Epoch = record.Epoch{}
	base.InSync = nil
	return base
}

// initStart prepares for `volume init`, which is about to write the volume's initial content to this image. It marks
// the image's content as unknown, which keeps all servers from creating the volume automatically meanwhile.
func (r *Replica) initStart(ev InitStart) {
	if !r.mayInit(ev.ID) {
		return
	}
	if ev.DryRun {
		r.result(Result{ID: ev.ID})
		return
	}
	r.distrustReason, r.imageMismatch = r.cfg.Say(health.Fact(health.WhyInitWrites)), false
	r.hard.DistrustReason = r.distrustReason
	r.initializing = true
	r.saveHard(func() {
		for _, p := range r.peers {
			r.send(p, r.statusMessage())
		}
		r.result(Result{ID: ev.ID})
	})
}

// mayInit reports whether `volume init` may create the volume on this server, with initial content of the operator's
// choice. If not, it refuses the command.
func (r *Replica) mayInit(command uint64) bool {
	switch by := r.hard.Promised.Server; {
	case !r.blank():
		r.refuse(command, health.Because(health.WhyExists, r.cfg.Self))
		return false
	case r.role() != wire.RoleSlave:
		r.refuse(command, health.Because(health.WhyMayCreate, r.cfg.Self))
		return false
	case !by.IsZero() && by != r.cfg.Self && r.now < r.promisedAt.Add(2*r.cfg.PeerTimeout):
		r.refuse(command, health.Because(health.WhyMayCreate, by))
		return false
	}
	if id := cmp.Or(r.refusedEpoch.Server, r.facts().Keeper()); !id.IsZero() {
		r.refuse(command, health.Because(health.WhyCopyToCome, id))
		return false
	}
	return true
}

// refuseJoinDuringInit refuses a master's Join while init writes this image, because the resync would write the same
// bytes. It sends no status message, which would trigger the next Join at once. It remembers that the volume exists,
// since the master may be unreachable when init ends.
func (r *Replica) refuseJoinDuringInit(p *peer, j *wire.Join) bool {
	if !r.initializing {
		return false
	}
	r.refusedEpoch = j.Epoch
	r.notJoined(p, j, false, health.Fact(health.WhyInitRunning))
	return true
}

// initEnd is called when `volume init` has stopped writing the initial content to this image. This server may then join
// a master again, and sends its status message to the peers so that a master retries its Join at once.
func (r *Replica) initEnd() {
	if !r.initializing {
		return
	}
	r.initializing = false
	for _, p := range r.peers {
		r.send(p, r.statusMessage())
	}
}

// foundBlank handles the news that this server's image is all zeroes. It allows the volume to be created automatically
// again, unless an init has begun or the volume exists.
func (r *Replica) foundBlank() {
	if !r.blank() || !r.imageMismatch || r.role() != wire.RoleSlave {
		return
	}
	r.distrustReason = ""
	r.imageMismatch = false
	for _, p := range r.peers {
		r.send(p, r.statusMessage())
	}
	r.mayCreate()
}

// late reports whether the creation of a volume took so long that the peers' promises may have lapsed, and must be
// retried. A peer that has promised allows an init after twice its peer_timeout. If that timeout is less than half of
// ours, only the peer's status message reveals the init (firstState). If that message is lost too, the volume starts
// with a server that distrusts its own image, and waits for that server.
func (c *candidate) late(now Time) bool {
	return c.why == creating && !c.alone && now >= c.promiseUntil
}

// initialize creates the volume on this server alone from the content of its image, the alternative to rule
// M1. The other members join by a full resync.
func (r *Replica) initialize(ev Init) {
	if !r.mayInit(ev.ID) {
		r.initEnd()
		return
	}
	r.initializing = false
	if r.distrustReason == "" { // there was no InitStart: block creation by other servers from now on
		r.distrustReason = r.cfg.Say(health.Fact(health.WhyInitCreates))
	}
	r.beginCandidacy(&candidate{why: creating, alone: true, command: ev.ID, settings: ev.Settings})
}

// firstState returns the state of the volume's first epoch, in which every initial member that holds a copy is in sync.
// It returns false while any initial member is missing, since even a witness may know that the volume exists. With Init
// this server starts alone, and the others gain their votes when they follow.
func (r *Replica) firstState() (wire.State, bool) {
	st := r.initialState()
	st.Epoch = r.candidate.epoch
	st.Number = 1
	if r.candidate.alone {
		st.Settings = st.Settings.Apply(r.candidate.settings)
	}
	st.Members = slices.Clone(st.Members)
	for i := range st.Members {
		m := &st.Members[i]
		if m.ID == r.cfg.Self {
			m.Server = r.me()
			m.Votes = true
			st.InSync = append(st.InSync, m.Server)
			continue
		}
		g := r.promiseOf(m.ID)
		p := r.peer(m.ID)
		if r.candidate.alone {
			continue
		}
		if s, absent := r.absent(m.ID); absent {
			// Give the absent member a vote, so that it can stand in for an initial member that dies before it returns.
			// That requires a known incarnation: a vote for any incarnation would still count after the member has
			// voted and lost its disk (rule R9).
			m.Votes = m.Role != roster.Async && !s.Incarnation.IsZero()
			m.Server = s
			continue
		}
		// The member has not promised, has the volume already, or may have begun an init since its promise.
		if g == nil || !g.UUID.IsZero() || g.Distrusted || p.session == 0 || p.statusMessage == nil || p.statusMessage.Distrusted {
			return st, false
		}
		m.Votes = m.Role != roster.Async
		m.Incarnation = g.Incarnation
		if m.Role == roster.Copy {
			st.InSync = append(st.InSync, m.Server)
		}
	}
	return st, true
}

// creatorFirst returns members with the volume's creator at the front. The order of the rest has no meaning.
func creatorFirst(first record.ServerID, members []record.ServerID) []record.ServerID {
	list := []record.ServerID{first}
	for _, id := range members {
		if id != first {
			list = append(list, id)
		}
	}
	return list
}

// differs returns the mismatch between server id's configuration and ours that prevents creating the volume,
// or the zero Reason.
func (r *Replica) differs(id record.ServerID, servers []record.ServerID, size int64) health.Reason {
	if ours := creatorFirst(r.cfg.First, r.cfg.Create.MemberIDs()); !slices.Equal(servers, ours) {
		return health.Fact(health.WhyServersDiffer, ours, r.cfg.Self, servers, id)
	}
	if size != r.cfg.Create.Size {
		return health.Fact(health.WhySizesDiffer, r.cfg.Create.Size, r.cfg.Self, size, id)
	}
	return health.Reason{}
}

// askWhetherCreated polls the peers while the volume waits for the operator to create it here with `volume init`. No
// peer contacts a server that never had the volume, and status must not advise creating a volume that exists by now.
func (r *Replica) askWhetherCreated() {
	if !r.blank() || r.distrustReason == "" || r.role() != wire.RoleSlave {
		return
	}
	for _, p := range r.peers {
		if p.session != 0 && r.now.Sub(p.askedAt) >= r.cfg.PeerTimeout/2 {
			p.askedAt = r.now
			r.send(p, &wire.Query{})
		}
	}
}
