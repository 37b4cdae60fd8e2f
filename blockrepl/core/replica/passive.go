package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the first write of a client that has attached to a partly filled volume without writing; see
// writers/passive.go. Does: holds the client's writes until the log says that it writes. Goes to: write.go.

// announceWrites queues a change of a passive attachment, and routes the mark that must precede the change.
func (r *Replica) announceWrites(op *Op) {
	a := op.att
	op.ZeroAt = 0
	a.pending = append(a.pending, op)
	if !a.attaching {
		a.attaching = true
		r.route(r.mark(writers.MarkPayload{Detach: true, Writes: record.Seq(a.gen)}, a, 0))
	}
}

// writesAnnounced routes the changes that have waited for the mark of announceWrites.
func (r *Replica) writesAnnounced(a *attachment) {
	ops := a.pending
	a.pending = nil
	a.passive = false
	a.attaching = false
	for _, op := range ops {
		r.dispatch(op)
	}
}

// Generations returns the newest generation of each writer; see writers.ClientMap.Generations.
func (r *Replica) Generations() map[string]record.Seq { return r.clientMaps.Numbered.Generations() }
