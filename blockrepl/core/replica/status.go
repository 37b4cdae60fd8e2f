package replica

import (
	"cmp"
	"maps"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/pace"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Status describes the replica at one moment, for commands and reports.
type Status struct {
	Name    string // of the volume
	Self    record.ServerID
	Role    wire.Role
	State   health.Condition
	Reasons []health.Reason // the reasons for State; none when the volume is healthy
	Next    []health.Advice // advice for the operator, if any
	Blank   bool
	Config  wire.State // the state in force on a master; elsewhere the newest accepted state
	Epoch   record.Epoch
	Size    int64
	Holder  string
	Barred  []string // the clients that a takeover or a command has barred
	Serving bool     // this server is a master that accepts writes and reads
	// Changing: a master has proposed a roster that is not in force yet.
	Changing bool

	First, Last, Durable, Committed, Applied, Checkpoint record.Seq

	// Votes is how many of the volume's voters answer. Needed is how many a majority requires.
	Votes, Needed int

	Disk wire.Disk // of this server
	// Slow names a server that delays writes, and Waits is the latency of this server's journal. Both are set
	// only on the master.
	Slow  pace.Slow
	Waits pace.Waits

	Distrusted bool // the local copy needs a resync before it counts
	Suspect    bool // a scrub has found that the local image differs from a peer's

	Hangs bool // no fsync of the journal has ended for longer than peer_timeout

	Resync   *saved.Resync
	Peers    []PeerStatus
	Counters map[string]uint64
}

// PeerStatus is one peer in a Status. Durable, Applied, the lags and Waits are set only on the master.
type PeerStatus struct {
	Server     record.ServerID
	Role       roster.Role
	State      health.PeerState
	Reason     health.Reason // explains State; may be zero
	For        time.Duration // in this state
	Heard      time.Duration // since its last message; 0: none since this server started
	InSync     bool
	Admissions int           // grows whenever it enters the in-sync set, however briefly
	Probation  time.Duration // how long it must keep up to return; 0 without a penalty
	Durable    record.Seq
	Applied    record.Seq
	LagRecords uint64
	LagBytes   int64
	Disk       wire.Disk  // as last announced on the current link; Need is 0 if unknown
	Waits      pace.Waits // its acknowledgement latency while in sync
	Failed     bool       // its server runs, but its journal or image has failed
}

// Commit returns the commit number, for the frames that carry it.
func (r *Replica) Commit() record.Seq { return r.commit }

// Epoch returns the epoch that this server leads or follows.
func (r *Replica) Epoch() record.Epoch { return r.hard.Following }

// Standing returns the volume's current roster, and whether this server is a serving master, more cheaply than Status.
// The pointer is valid until the next Step.
func (r *Replica) Standing() (now *roster.Roster, serving bool) {
	return &r.state().Roster, r.role() == wire.RoleMaster && r.master.serving
}

// Size returns the volume's applied size in bytes.
func (r *Replica) Size() int64 { return r.clientMaps.Applied.Size }

// SizeStands reports whether Size is known to be current without asking the master: this server is in sync,
// so it holds every completed resize, and it has applied them all.
func (r *Replica) SizeStands() bool {
	return inSync(r.state(), r.cfg.Self) && r.hard.Resync == nil && r.clientMaps.Numbered.Size == r.clientMaps.Applied.Size
}

// Holder returns the identity that holds an unshared volume, or "".
func (r *Replica) Holder() string {
	if r.hard.State.Shared {
		return ""
	}
	if h := r.clientMaps.Applied.Holder(); h != nil {
		return h.Identity
	}
	return ""
}

// holderOrKeeper is like Holder, but falls back on the client that holds the volume without having written.
func (r *Replica) holderOrKeeper() string {
	if keeper, found := r.clientMaps.Applied.Keeper(); found && !r.hard.State.Shared {
		return keeper.Identity
	}
	return r.Holder()
}

// HolderAgainst returns the name under which the volume is held when the client c connects, or "". It counts a detach
// record that is not applied yet, because this server may hear of that record's commit only from the next master.
func (r *Replica) HolderAgainst(c writers.Tenure) string {
	clients := &r.clientMaps.Numbered
	arrival, hasArrived := clients.ArrivalOf(writers.Identity(c.Identity), c.Token)
	switch {
	case r.hard.State.Shared, arrival.Successor:
		return ""
	case clients.Holder() != nil:
		return r.Holder()
	case hasArrived: // it was admitted before the keeper, and only reconnects
		return ""
	}
	keeper, _ := clients.Keeper()
	return keeper.Identity
}

// Token returns the highest token with which the client identity has attached, as applied here, or 0.
func (r *Replica) Token(identity string) uint64 {
	return r.clientMaps.Applied.Token(writers.Identity(identity))
}

// Writers returns the clients that have ever written to the volume. Beyond a few thousand, the oldest are
// omitted.
func (r *Replica) Writers() []string {
	var names []string
	for _, e := range r.clientMaps.Numbered.Entries {
		if e.Gen != 0 {
			names = append(names, e.Identity)
		}
	}
	return names
}

// Attached returns the clients that may write through any server, as applied here.
func (r *Replica) Attached() (list []writers.Entry) {
	for _, e := range r.clientMaps.Applied.Entries {
		if e.Attached {
			list = append(list, e)
		}
	}
	return list
}

// Attachments returns the clients that may write as of the journal's end, and the number of the newest attach record,
// even if its client has detached since.
func (r *Replica) Attachments() (list []writers.Entry, newest record.Seq) {
	for _, e := range r.clientMaps.Numbered.Entries {
		newest = max(newest, e.Gen)
		if e.Attached {
			list = append(list, e)
		}
	}
	return list, newest
}

// ClientMap returns a copy of the client map at the journal's end.
func (r *Replica) ClientMap() writers.ClientMap { return r.clientMaps.Numbered.Clone() }

// Rollback returns the rollback in progress at the journal's end or in the image, or nil.
func (r *Replica) Rollback() *writers.Rollback {
	return cmp.Or(r.clientMaps.Numbered.Rollback, r.clientMaps.Applied.Rollback)
}

// Status returns the volume's status on this server.
func (r *Replica) Status(now Time) Status {
	r.now = max(r.now, now)
	if r.quiescence.quiescent {
		r.hearThroughLinks()
	}
	v := Status{
		Name: r.cfg.Create.Name, Self: r.cfg.Self, Role: r.role(), Blank: r.blank(), Distrusted: r.distrustReason != "", Config: *r.state(), Epoch: r.hard.Following,
		Size: r.clientMaps.Applied.Size, Holder: r.holderOrKeeper(), Serving: r.role() == wire.RoleMaster && r.master.serving,
		First: r.first, Last: r.last.Seq, Durable: r.durable, Committed: r.commit,
		Applied: r.applied, Checkpoint: r.hard.Checkpoint, Counters: maps.Clone(r.counters), Disk: r.disk,
	}
	v.Barred = r.clientMaps.Applied.BarredClients()
	if r.hard.Resync != nil {
		m := *r.hard.Resync
		v.Resync = &m
	}
	if r.role() == wire.RoleMaster {
		v.Changing = !r.master.lead.Settled()
		v.Slow, v.Waits = r.master.pace.Slow, r.master.pace.Of(r.cfg.Self, time.Duration(r.now))
	}
	if r.blank() {
		v.Config = r.cfg.Create
	}
	f := r.facts()
	v.Votes, v.Needed = f.Votes(&v.Config.Roster)
	for _, p := range r.peers {
		w := PeerStatus{Server: p.id, Role: p.role, State: p.state, Reason: p.reason, For: r.now.Sub(p.since),
			Heard: r.silence(p), InSync: inSync(r.state(), p.id), Admissions: p.admissions, Disk: p.disk, Failed: p.failed && p.state == health.Down}
		if r.role() == wire.RoleMaster {
			w.Durable = r.reachedBy(p)
			w.Applied = p.applied
			if w.InSync {
				w.Waits = r.master.pace.Of(p.id, time.Duration(r.now))
			} else if p.probation.Unsteady(r.cfg.PeerTimeout) {
				w.Probation = p.probation.Lasts(r.cfg.PeerTimeout)
			}
			if p.role != roster.Witness { // a witness gets no records, so it cannot lag
				w.LagRecords = uint64(r.last.Seq - w.Durable)
			}
			if w.LagRecords > 0 {
				w.LagBytes = r.keptBytes.Above(w.Durable)
			}
		}
		v.Peers = append(v.Peers, w)
	}
	v.State, v.Reasons, v.Next = f.Condition()
	v.Hangs = f.DiskHangs > 0
	v.Suspect = r.imageDiffers
	return v
}

// reachedBy returns the last of our records that a peer is known to hold, or 0. It uses the peer's
// acknowledgements in this epoch, or else its remembered position as far as that lies in our journal.
func (r *Replica) reachedBy(p *peer) record.Seq {
	if p.ackEpoch == r.epoch() && p.durable > 0 {
		return min(p.durable, r.last.Seq)
	}
	m := r.memory.Of(p.id)
	if p.needsCopy || p.statusMessage != nil && r.lossOf(p, p.statusMessage).Why != "" || !r.hasFollowed(m.Epoch) {
		return 0
	}
	last := min(m.Durable.Seq, r.last.Seq)
	for _, h := range r.hard.Epochs {
		if m.Epoch.Less(h.Epoch) && h.First.Seq <= last {
			return h.First.Seq - 1
		}
	}
	return last
}

// silence returns the time since the peer's last message, or 0 if there was none.
func (r *Replica) silence(p *peer) time.Duration {
	if p.lastHeard == 0 {
		return 0
	}
	return r.now.Sub(p.lastHeard)
}

// Roster returns the newest roster that this server has accepted. The caller must not modify it.
func (r *Replica) Roster() *roster.Roster { return &r.hard.State.Roster }
