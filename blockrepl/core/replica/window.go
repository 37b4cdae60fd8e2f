package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A write waits for the links before it gets a number (rule M15). So the records that are numbered and not yet sent stay
// few, however full a link is, and a takeover, a snapshot or a change of the roster waits only for those.

// turnBytes bounds the small writes for which a master asks in one turn. It equals window.TurnBytes.
const turnBytes = 256 << 10

// Turn asks the shell for room in the links to these servers. It replaces any earlier Turn, and is answered by Room.
type Turn struct {
	Bytes int64
	To    []record.ServerID
}

// Room: the links have the room that the last Turn has asked for.
type Room struct{}

// linkWait is the state of a master's writes that wait for the links.
type linkWait struct {
	waits   bool              // a write was refused, so all later ones queue behind it until Room
	asked   []record.ServerID // To of the Turn that is not answered yet; nil: there is none
	servers []record.ServerID // scratch
}

func (Room) take(r *Replica) {
	if r.master != nil {
		r.master.linkWait.waits = false
		r.master.linkWait.asked = nil
		r.master.pendingChecked = 0
	}
}

// waitsForLinks reports whether rec must queue behind the writes that already wait for the links.
func (r *Replica) waitsForLinks(rec *record.Record) bool {
	return rec.Kind == record.KindWrite && r.master.linkWait.waits
}

// linksAdmit reserves room for rec in the links, which the caller must then use. Only writes have enough bytes to need any.
func (r *Replica) linksAdmit(rec *record.Record) bool {
	if rec.Kind != record.KindWrite || r.cfg.Admit == nil {
		return true
	}
	to := r.awaitedLinks()
	r.master.linkWait.waits = len(to) > 0 && !r.cfg.Admit(int64(len(rec.Raw)), to)
	return !r.master.linkWait.waits
}

// awaitedLinks returns the servers whose links must have room for a write. Those are the servers for which it waits, and the
// returning ones, which would never catch up behind a full link. The slice is valid until the next call.
func (r *Replica) awaitedLinks() []record.ServerID {
	w := &r.master.linkWait
	w.servers = w.servers[:0]
	for _, p := range r.peers {
		if p.joined && (r.writesWaitFor(p.id) || p.probation.IsWelcome()) {
			w.servers = append(w.servers, p.id)
		}
	}
	return w.servers
}

// askForTurn asks for room for the first writes that wait. It asks again if they now wait for other servers, because the
// link to an excluded server may never have room.
func (r *Replica) askForTurn() {
	w := &r.master.linkWait
	if !w.waits {
		return
	}
	to := r.awaitedLinks()
	if w.asked != nil && slices.Equal(w.asked, to) {
		return
	}
	w.asked = append([]record.ServerID{}, to...)
	r.out.Turn = &Turn{Bytes: r.nextTurnBytes(), To: w.asked}
}

// nextTurnBytes returns the size of the first write that waits, and of those after it that fit into the same turn.
func (r *Replica) nextTurnBytes() (bytes int64) {
	for _, op := range r.pending {
		if op.Rec.Kind != record.KindWrite {
			continue
		}
		n := int64(len(op.Rec.Raw))
		if bytes > 0 && bytes+n > turnBytes {
			break
		}
		bytes += n
	}
	return max(1, bytes) // the writes' clients may have left
}
