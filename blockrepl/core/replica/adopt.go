package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: promises. Does: before an epoch begins, fetches records that continue this journal from a
// server of the new in-sync set. Goes to: beginEpoch, which appends after them.
//
// A master stores and sends concurrently, so after a crash a slave may hold more of the last epoch than the
// master. Usually no client has seen those records complete. But a disk that lost fsynced data looks the
// same, and then they were acknowledged. Adopting the longer tail is correct in both cases and needs no extra
// state: uncommitted records may be kept, and committed ones must be.

// awaitsTail reports whether the candidate must wait before it begins its epoch, because a server in set has a longer
// journal. It requests the missing records from that server.
func (r *Replica) awaitsTail(set []roster.Server) bool {
	c := r.candidate
	if c.ownTail {
		return false
	}
	var from *peer
	var end record.Seq
	for _, p := range r.peers {
		g := p.promise
		longer := g != nil && contains(roster.IDs(set), p.id) && g.Following == r.hard.Following && !g.Resyncing &&
			g.Last.Seq > max(r.last.Seq, end) && g.First <= r.last.Seq+1
		if longer {
			from = p
			end = g.Last.Seq
		}
	}
	if from == nil {
		return false
	}
	if contains(r.givenUp, from.id) && c.tailFrom == from.id && r.overdue(c.tailProgressAt) > 0 {
		// The operator has given up on this server and the records it failed to send.
		c.tailFailed = append(c.tailFailed, from.id)
		c.tailFrom = record.ServerID{}
		return true
	}
	if from.session == 0 {
		// The server's promise is useless without its records, so the server must reconnect and promise again.
		from.promise = nil
		return true
	}
	if c.why == promoting && r.now >= c.deadline {
		r.notElected(health.Reason{Why: health.WhyTail, Servers: []record.ServerID{from.id}, Seq: r.last.Seq})
		r.stepDown(health.Fact(health.WhyNoTail))
		return true
	}
	if c.tailFrom != from.id || r.now >= c.tailRequestAt {
		if c.tailFrom != from.id {
			c.tailProgressAt = r.now
			r.note(NoteFetches, "peer", from.id.String(), "first", uint64(r.last.Seq+1), "last", uint64(end))
		}
		c.tailFrom = from.id
		c.tailRequestAt = r.now.Add(r.cfg.PeerTimeout / 4)
		r.send(from, &wire.Request{Epoch: c.epoch, From: r.last.Seq + 1, To: end})
	}
	r.wake(c.tailRequestAt)
	return true
}

// adopt appends to a candidate's journal the records that awaitsTail requested from a peer. It returns false if a is
// not the reply to such a request.
func (r *Replica) adopt(p *peer, a *wire.Append) bool {
	c := r.candidate
	if r.role() != wire.RoleCandidate || c.tailFrom != p.id || a.Epoch != r.hard.Following {
		return false
	}
	for _, rec := range a.Records {
		if rec.Seq != r.last.Seq+1 {
			continue // a duplicate, or a gap that awaitsTail will request again
		}
		if rec.Prev != r.last.Sum || rec.Epoch.Compare(r.hard.Following) > 0 || rec.Volume != r.hard.State.UUID {
			r.warn(NoteOtherTail, "peer", p.id.String(), "seq", uint64(rec.Seq))
			c.ownTail = true
			return true
		}
		r.push(rec)
		r.tailMoves()
	}
	return true
}

// tailMoves notes that the records for this candidate are arriving, so that it neither asks again nor gives up.
func (r *Replica) tailMoves() {
	c := r.candidate
	c.tailProgressAt = r.now
	c.tailRequestAt = r.now.Add(r.cfg.PeerTimeout / queuedParts)
	c.deadline = max(c.deadline, r.now.Add(r.cfg.PeerTimeout))
}

// sendTail sends the end of this journal to the candidate that holds our promise. The promise guarantees that
// no older epoch extends the journal.
func (r *Replica) sendTail(p *peer, q *wire.Request) {
	if q.From < r.first || q.From > q.To || q.To > r.durable {
		r.closeLink(p, health.Fact(health.WhyAsksFor, q.From, q.To, r.first, r.durable))
		return
	}
	r.out.Streams = append(r.out.Streams, Stream{To: p.id, Session: p.session, Epoch: r.hard.Following, From: q.From, End: q.To})
}
