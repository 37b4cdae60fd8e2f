package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/tail"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// InFlight holds the lengths of a replica's in-memory queues. Tests check them, because a leak breaks no
// other guarantee until memory runs out.
type InFlight struct {
	Window      int // records that a slave received ahead of a gap
	Early       int // changes that slaves have forwarded, and that have no number yet
	Sums        int // header checksums of recent records
	Storing     int // Stores that are not durable yet
	Lookups     int // pending lookups of old checksums
	Marks       int // changes of the client map that are not applied yet
	Found       int // changes of this server's clients that have a number
	Pending     int // local changes that wait for a generation or a master
	Sent        int // local changes that are forwarded or numbered, but not completed
	Conns       int // clients' connections
	Attachments int
	Reads       int // queued reads
	NonMembers  int // links to non-members
	Memory      int // servers whose journal positions are remembered
	Epochs      int // entries of the epoch list
	Kept        int // samples of the journal's length
	Counters    int
}

// InFlight returns the current queue lengths. Call it between Steps.
func (r *Replica) InFlight() InFlight {
	h := InFlight{
		Window: r.slave.window.Len(), Sums: r.sums.Len(),
		Storing: len(r.storing), Lookups: len(r.lookups), Marks: len(r.clientMaps.Between),
		Found: len(r.numbered), Sent: len(r.underWay), Attachments: len(r.attachments),
		NonMembers: len(r.nonMembers), Memory: len(r.memory.Servers),
		Epochs: len(r.hard.Epochs), Kept: r.keptBytes.Len() + r.plainBytes.Len(), Counters: len(r.counters),
	}
	for _, a := range r.attachments {
		h.Conns += len(a.conns)
		h.Pending += len(a.pending)
	}
	_, h.Reads = r.reads.Next()
	for _, op := range r.pending {
		if op.Rec.Origin == r.cfg.Self {
			h.Pending++
		} else {
			h.Early++
		}
	}
	return h
}

// countersMax bounds the map of counters. It exceeds the number of counter names in use.
const countersMax = 64

// Overfull names the first queue that exceeds its bound, or returns "". Bounds come from limits.go or from
// the volume's record numbers. Queues that only the shell can bound, such as connections, are not checked.
func (r *Replica) Overfull() string {
	h := r.InFlight()
	above := func(seq record.Seq) int { return int(r.last.Seq) - int(min(seq, r.last.Seq)) }
	for _, q := range []struct {
		what   string
		n, max int
	}{
		{"pending forwards", h.Early, pendingMax + wire.MaxRecords},
		// The ring of checksums grows past SumsMax while that many records are not durable.
		{"header sums", h.Sums, max(tail.SumsMax, 2*above(r.durable))},
		{"table records", h.Marks, above(min(r.applied, r.clientMaps.Applied.AsOf))},
		{"changes with a number", h.Found, above(r.applied)},
		{"remembered servers", h.Memory, len(r.hard.State.Members) + len(r.cfg.Create.Members)},
		{"lines of the epoch history", h.Epochs, EpochsMax},
		{"counters", h.Counters, countersMax},
		{"attachments", h.Attachments, h.Conns},
	} {
		if q.n > q.max {
			return q.what
		}
	}
	if !r.clientMaps.Applied.Fits() || !r.clientMaps.Numbered.Fits() {
		return "entries of the table"
	}
	return ""
}
