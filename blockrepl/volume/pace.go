package volume

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume's connections, journal and copiers. Does: tells clients from copiers, and ranks the copiers.
// Goes to: package pacer, here and on the other members.

// Gate returns the gate that admits the connection's changes. A server's own connection is a copier, so its owner
// passes its other work through the same gate.
func (c *Conn) Gate() *pacer.Gate {
	if c.info.Addr == ownAddr || c.info.Identity == ImportIdentity {
		return &c.v.Share.Populate
	}
	return &c.v.Share.Clients
}

// countRead counts a read, and tells the pacer if it is a client's.
func (c *Conn) countRead() {
	c.reads.Add(1)
	if c.info.Addr != ownAddr {
		c.v.host.Pacer.Read()
	}
}

// isPopulating reports whether a batch comes from an init, a clone, a restore, a rollback or a follower. It belongs to the loop.
func (v *Volume) isPopulating(recs []*record.Record) bool {
	if len(recs) == 0 {
		return false
	}
	gen := record.Seq(recs[0].Attachment)
	return gen != 0 && (gen == v.rep.LastAttached(InitIdentity) || gen == v.rep.LastAttached(RollbackIdentity) ||
		gen == v.rep.LastAttached(writers.FollowerIdentity))
}

// rankOf returns the rank of a resync or a catch-up of a member. The volume may lack nothing without it.
func rankOf(r *roster.Roster, id record.ServerID) pacer.Rank {
	m, _ := r.Member(id)
	switch {
	case r.Move.To == id && r.Move.Planned() && r.HasInSync(r.Move.From):
		return pacer.Drain
	case len(r.InSync) == 1 && r.Count(roster.Copy) > 1:
		return pacer.LastCopy
	case m.Role == roster.Async && r.Move.To != id:
		return pacer.Drain
	}
	return pacer.Heal
}

// CatchUpDelay paces a catch-up. It never delays records in the ring, which are current, or uncommitted ones, for
// which clients are waiting.
func (l peerAdapter) CatchUpDelay(to record.ServerID, next record.Seq) time.Duration {
	v := l.v
	if v.ring.Has(next) || next > v.published.committed() {
		return 0
	}
	return v.activity.catchUp.Delay(to, rankOf(v.published.roster.Load(), to), next, peer.FrameBytes)
}

// reportQuiet tells the other members that this volume disturbs quiet ones here.
func (v *Volume) reportQuiet(n pacer.Neighbours) {
	r := v.published.roster.Load()
	for _, id := range r.MemberIDs() {
		if _, logs := r.Synced(id); logs && n.Own {
			continue
		}
		if l := v.host.Links.To(id); l != nil {
			l.Send(v.tag, &wire.Quiet{Writes: n.Writes, Busy: n.Busy})
		}
	}
}

// ImportIdentity is the client that `volume import` is. It comes through a door, but is paced like a restore.
const ImportIdentity = writers.ImportIdentity
