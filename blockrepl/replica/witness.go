package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A witness votes and holds no data: it promises epochs and accepts rosters like every server (candidate.go,
// change.go), follows no stream, and never leads. So two copies and a witness fail over as three copies do.
// It also remembers what the copies in sync hold, so that one which was put back to an older state is found
// out by it (rule 9).

// witness reports whether st has this server as one.
func (r *Replica) witness(st *wire.State) (roster.Member, bool) {
	m, ok := st.Member(r.cfg.Self)
	return m, ok && m.Role == roster.Witness
}

// witnessCommits remembers of all that are in sync what the master has committed: they hold it. It is
// stored with the next memory.
func (r *Replica) witnessCommits(h *wire.Heartbeat) {
	st := &r.hard.State
	if _, ok := r.witness(st); !ok || h.Commit == 0 || !r.takes(h.Epoch) {
		return
	}
	for _, s := range st.InSync {
		if m := r.memory.Of(s.ID); m.Server.IsZero() || m.Incarnation != s.Incarnation || m.Epoch.Less(h.Epoch) || m.Durable.Seq < h.Commit {
			r.memory.Note(wire.Memory{Server: s.ID, Incarnation: s.Incarnation, Epoch: h.Epoch, Durable: record.Pos{Seq: h.Commit}})
		}
	}
}

// WantsImage reports whether a server that opened no image is to have a copy by now.
func (r *Replica) WantsImage() bool {
	return r.cfg.Imageless && (r.asCopy || r.HasCopy() && !r.blank())
}

// HasCopy reports whether this server holds the volume's data, or is to hold it: then clients may use the
// volume here.
func (r *Replica) HasCopy() bool {
	st := &r.hard.State
	if r.blank() {
		st = &r.cfg.Create
	}
	m, ok := st.Member(r.cfg.Self)
	return ok && m.Role != roster.Witness
}
