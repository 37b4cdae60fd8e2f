package replica

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Open and Gone of local clients; attach records in the log. Does: assigns each connection to an attachment
// (one client's connections to this server), and each attachment its generation (the number of its attach record). Goes
// to: write.go, which routes only changes of a live generation.

// attachment groups one client's connections to this server.
type attachment struct {
	identity  string
	token     uint64
	route     uint64
	takeover  bool
	stays     bool              // see Open.Stays
	broken    bool              // the connection that ended last did not disconnect cleanly
	handshake writers.Handshake // of the connection that attaches
	view      record.Seq        // see writers.MarkPayload.View
	since     record.Seq        // the lowest generation that did not exist when the client began; see writers.Tenure
	// gen is the attachment's generation: the number of its attach record, or 0 until that record is applied here.
	// Invariant: once it is set, attaching is false and pending is empty, unless passive is set.
	// Invariant: once it is set, it is live in clientMaps.Numbered, or ended is true.
	gen       uint64
	attaching bool            // its attach record is in flight
	passive   bool            // it may not write before announceWrites has committed its mark
	ended     bool            // a newer generation replaced it, or its last connection closed
	conns     []uint64        // Invariant: it is not empty.
	internal  bool            // the client is this server itself
	otherSide record.ServerID // a server on the other side of a split brain, if the client last wrote on that side
	pending   []*Op           // changes that wait until gen is known
}

// open adds a client's connection to its attachment (that client's group of connections). A new token starts a new
// attachment. The client acquires the volume only with its first write, or with an Op that has a Fence.
func (r *Replica) open(ev Open) {
	id := writers.Identity(ev.Identity)
	i := slices.IndexFunc(r.attachments, func(a *attachment) bool {
		return a.identity == id && a.token == ev.Token && a.route == ev.Route && !a.ended
	})
	if i < 0 {
		i = len(r.attachments)
		r.attachments = append(r.attachments, &attachment{identity: id, token: ev.Token, route: ev.Route})
	}
	a := r.attachments[i]
	a.takeover = a.takeover || ev.Takeover
	a.stays = a.stays || ev.Stays
	a.since = cmp.Or(a.since, ev.Since)
	a.conns = append(a.conns, ev.Conn)
	a.internal = a.internal || ev.Own
	if r.markOtherSide(a) {
		r.out.Abort = append(r.out.Abort, Abort{ev.Conn, health.Fact(health.WhyWroteThere, a.otherSide)})
	}
}

// attachmentOf returns a connection's attachment, or nil if the connection is not open.
func (r *Replica) attachmentOf(conn uint64) *attachment {
	for _, a := range r.attachments {
		if slices.Contains(a.conns, conn) {
			return a
		}
	}
	return nil
}

// gone removes a closed connection and discards its queued changes. The last connection ends the attachment,
// which frees the volume for another identity, unless the attachment stays.
func (r *Replica) gone(conn uint64, broken bool) {
	a := r.attachmentOf(conn)
	if a == nil {
		return
	}
	a.conns = slices.DeleteFunc(a.conns, func(id uint64) bool { return id == conn })
	a.broken = broken
	drop := func(op *Op) bool { return op.Conn == conn }
	a.pending, r.pending = slices.DeleteFunc(a.pending, drop), slices.DeleteFunc(r.pending, drop)
	if len(a.conns) == 0 {
		r.attachments = slices.DeleteFunc(r.attachments, func(b *attachment) bool { return a == b })
		// Drop the queued attach record too, because it could displace a later client.
		r.pending = slices.DeleteFunc(r.pending, func(op *Op) bool { return op.att == a })
		if a.stays && broken {
			a.ended = true
		}
		r.detach(a)
	}
}

// release ends an attachment that has outlasted its connections, which may have been to another server.
func (r *Replica) release(ev Release) {
	if gen := uint64(ev.Gen); ev.Gen > r.last.Seq || r.clientMaps.Numbered.Live(gen) {
		r.route(r.mark(writers.MarkPayload{Detach: true, Broken: ev.Broken}, nil, gen))
	}
}

// detach ends an attachment that has no connections left, by routing a detach record. If the attach record is still in
// flight, the method attached detaches later.
func (r *Replica) detach(a *attachment) {
	if a.gen != 0 && !a.ended {
		r.route(r.mark(writers.MarkPayload{Detach: true, Broken: a.broken}, nil, a.gen))
	}
	a.ended = true
}

// detachRollback appends a detach record for a rollback that an earlier master was writing. Otherwise that server would
// resend the rollback's unanswered writes, perhaps after this master has finished the rollback and let clients in.
func (r *Replica) detachRollback() {
	if gen := uint64(r.LastAttached(writers.RollbackIdentity)); r.clientMaps.Numbered.Rollback != nil && r.clientMaps.Numbered.Live(gen) {
		r.number(r.mark(writers.MarkPayload{Detach: true}, nil, gen).Rec)
	}
}

// mark builds an operation whose record attaches or detaches a client in the client map, on behalf of attachment a. The
// record is an ordinary one, so it is ordered with the writes and survives a change of master.
func (r *Replica) mark(m writers.MarkPayload, a *attachment, gen uint64) *Op {
	return r.own(&Op{Rec: m.Record(), att: a}, gen)
}

// attach routes an attach record for a, unless one is in flight or the client has lost the volume. The number of that
// record becomes the attachment's generation.
func (r *Replica) attach(a *attachment, fence record.Seq) {
	m := writers.MarkPayload{Identity: a.identity, Token: a.token, Takeover: a.takeover, Fence: fence, Route: a.route, Handshake: a.handshake, View: a.view, Stays: a.stays}
	if !a.attaching && (a.internal || r.guard(a, &m)) {
		a.attaching = true
		a.passive = fence != 0 && r.clientMaps.Numbered.AttachesPassively(a.identity)
		m.Passive = a.passive
		r.route(r.mark(m, a, 0))
	}
}

// noteDisplaced logs a warning if the attach record rec is about to take the volume from another client.
func (r *Replica) noteDisplaced(rec *record.Record) {
	m, err := writers.ReadMark(rec)
	if h := r.clientMaps.Numbered.Holder(); err == nil && !r.hard.State.Shared && h != nil && m.Displaces(h, rec.Origin) {
		r.warn(NoteClientTakesOver, "client", m.Identity, "holder", h.Identity, "server", rec.Origin.String())
	}
}

// attached handles an applied attach record. It sets the attachment's generation to the record's number, and routes the
// changes that waited for the generation.
func (r *Replica) attached(a *attachment, gen record.Seq) {
	a.gen = uint64(gen)
	a.attaching = false
	if a.ended { // the last connection closed while the attach record was in flight
		a.ended = false
		r.detach(a)
		return
	}
	if !r.clientMaps.Numbered.Live(a.gen) {
		r.endAttachment(a, health.Fact(health.WhyNewerClient))
		return
	}
	ops := a.pending
	a.pending = nil
	for _, op := range ops {
		r.dispatch(op)
	}
}

// Generation returns the number of the attach record under which a connection writes, or 0 if it has none yet.
func (r *Replica) Generation(conn uint64) record.Seq {
	if a := r.attachmentOf(conn); a != nil {
		return record.Seq(a.gen)
	}
	return 0
}

// Rival returns the newest attachment that competes with identity; see writers.ClientMap.Rival.
func (r *Replica) Rival(identity string) writers.Entry {
	return r.clientMaps.Numbered.Rival(writers.Identity(identity), r.hard.State.Shared)
}

// LastAttached returns the generation (the attach record's number) of the newest attachment of the client identity, or
// 0.
func (r *Replica) LastAttached(identity string) record.Seq {
	return r.clientMaps.Numbered.Rival(identity, true).Gen
}

// changeClientMap applies a change to the client map (the list of clients that may write), and closes the local
// connections that the change displaces.
func (r *Replica) changeClientMap(c writers.Change) {
	r.clientMaps.Add(c, r.hard.State.Shared)
	r.watchHandshakes(r.now)
	for _, a := range r.attachments {
		if a.gen != 0 && !a.ended && !r.clientMaps.Numbered.Live(a.gen) {
			r.endAttachment(a, health.Fact(health.WhyNewerClient))
		}
	}
	r.sendClientMap()
}

// endAttachment closes an attachment's connections without a reply and drops their queued changes. Changes already
// forwarded are harmless, because the master's client map rejects their generation.
func (r *Replica) endAttachment(a *attachment, why health.Reason) {
	a.ended = true
	a.pending = nil
	r.abort(a, why)
	r.pending = slices.DeleteFunc(r.pending, func(op *Op) bool { return op.att == a })
}

func (r *Replica) abort(a *attachment, why health.Reason) {
	for _, conn := range a.conns {
		r.out.Abort = append(r.out.Abort, Abort{conn, why})
	}
}

// abortAll closes every client's connection without a reply.
func (r *Replica) abortAll(why health.Reason) {
	for _, a := range r.attachments {
		r.abort(a, why)
	}
}
