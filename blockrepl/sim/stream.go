package sim

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// cursor is the send position of a node's link to one peer.
type cursor struct {
	session uint64
	epoch   record.Epoch
	next    record.Seq // the first record that is not sent yet; 0: no cursor
	end     record.Seq
	armed   bool // an evPump is on the heap
}

// stream carries out the state machine's request to send records to a peer. It moves that peer's cursor, as the real
// sender does.
func (n *node) stream(st *replica.Stream) {
	l := n.s.link(st.Session)
	if l.closed[l.end(n.i)] {
		return
	}
	j := index(st.To)
	c := &n.cursors[j]
	if st.From != 0 {
		if c.session != st.Session {
			*c = cursor{session: st.Session}
		}
		c.next = st.From
	}
	if c.next == 0 || c.session != st.Session {
		return
	}
	c.epoch, c.end = st.Epoch, st.End
	n.armPump(j)
}

// unstream stops sending records to all peers.
func (n *node) unstream() {
	n.cursors = [nodesMax]cursor{}
	n.router = nil
}

func (n *node) armPump(j int8) {
	c := &n.cursors[j]
	if !c.armed && c.next <= c.end {
		c.armed = true
		n.after(n.s.dice.net.Int64N(int64(300*time.Microsecond)), event{what: evPump, p: j, a: c.session})
	}
}

// pump sends a peer the next few journal records from its cursor, in one Append message.
func (n *node) pump(ev *event) {
	c := &n.cursors[ev.p]
	if c.session != ev.a || !c.armed {
		return
	}
	if n.paused {
		n.after(n.wakes(), *ev)
		return
	}
	c.armed = false
	if c.next > c.end {
		return
	}
	if n.epoch != c.epoch {
		*c = cursor{}
		return
	}
	a := &wire.Append{Epoch: c.epoch, Commit: n.commit, Floor: n.floor}
	for q := c.next; q <= c.end && len(a.Records) <= n.s.dice.net.IntN(frameMax); q++ {
		rec := n.journal.os.get(q)
		if rec == nil {
			break
		}
		if p := n.unreadable(q, q); p != nil {
			seq := q
			if p.hard {
				seq = c.next
			}
			n.mend(p, seq, forPeer)
			return // sending resumes after the repair, unless the link closes
		}
		a.Records = append(a.Records, rec)
	}
	if len(a.Records) == 0 {
		n.s.logf(n.i, "record %v to send to %v is not kept", c.next, serverIDs[ev.p])
		session := c.session
		n.s.closeSession(n, session)
		n.post(replica.LinkDown{Peer: serverIDs[ev.p], Session: session, Reason: "record not kept"})
		return
	}
	m, last := n.route(ev.p, a, c.end)
	c.next = last + 1
	n.s.send(n, c.session, m)
	n.armPump(ev.p)
}
