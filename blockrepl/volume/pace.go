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

// Comes from: the volume's connections, its journal and its copiers (background copies, such as a resync or a restore).
// Does: distinguishes clients from copiers, and gives each copier a priority. Goes to: package pacer, here and on the
// other members.

// Gate returns the pacer's gate that admits the connection's changes. A server's own connection, or an import, is paced
// as a background copy. Its owner passes its other work through the same gate.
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

// isPopulating reports whether a batch of records was written by an init, a clone, a restore, an import, a rollback or
// a standby that follows its archive. Only the loop may call it.
func (v *Volume) isPopulating(recs []*record.Record) bool {
	if len(recs) == 0 {
		return false
	}
	gen := record.Seq(recs[0].Attachment)
	return gen != 0 && (gen == v.rep.LastAttached(InitIdentity) || gen == v.rep.LastAttached(RollbackIdentity) ||
		gen == v.rep.LastAttached(writers.FollowerIdentity) || gen == v.rep.LastAttached(ImportIdentity))
}

// rankOf returns the pacer's priority for a resync or catch-up of a member. The priority is high if only one copy is in
// sync. It is low for a planned move or an asynchronous copy, because the volume lacks no redundancy meanwhile.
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

// CatchUpDelay returns how long to wait before sending the record next to a slave that is catching up. It never delays
// recent records, which fit into the in-memory ring, or uncommitted ones, for which clients are waiting.
func (l peerAdapter) CatchUpDelay(to record.ServerID, next record.Seq) time.Duration {
	v := l.v
	if v.ring.IsRecent(next) || next > v.published.committed() {
		return 0
	}
	return v.activity.catchUp.Delay(to, rankOf(v.published.roster.Load(), to), next, peer.FrameBytes)
}

// reportQuiet tells the other members that this volume's load disturbs lightly loaded (quiet) volumes on this server,
// so that their pacers can slow it down.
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

// ImportIdentity is the client identity that `volume import` uses. That client connects through a door (proxy), but
// is paced like a restore.
const ImportIdentity = writers.ImportIdentity
