package replica

import (
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/memory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: sealed records, and changes of saved.Hard. Does: streams records to the slaves, issues journal
// batches, and runs their callbacks once they are durable. Goes to: Stream and Store, then Stored.

// storing is a Store (journal batch) in flight, with the state that it will make durable.
type storing struct {
	id   uint64
	seq  record.Seq  // the last record that the Store makes durable; 0: no records
	hard *saved.Hard // nil if the Store does not save the hard state
	act  func()
}

// push appends a sealed record. It is stored at the end of the Step.
func (r *Replica) push(rec *record.Record) {
	if rec.Seq != r.last.Seq+1 || rec.Prev != r.last.Sum {
		panic(fmt.Sprintf("blockrepl: bug: record %d after %v", rec.Seq, r.last))
	}
	r.last = rec.Pos()
	r.sums.Push(rec.Sum, r.durable) // keep the durable record's checksum for status messages, however slow the disk is
	r.keptBytes.Add(rec.Seq, int64(len(rec.Raw)))
	r.plainBytes.Add(rec.Seq, rec.PlainBytes())
	r.batch = append(r.batch, rec)
	if !rec.Kind.ChangesImage() {
		r.linger.urgent = rec.Seq
	}
	if c, ok := writers.ChangeOf(rec); ok {
		r.changeClientMap(c)
	}
	r.find(rec)
}

// find checks whether the appended record rec is one of this server's own changes in flight. If so, it notes the
// record's number in the operation.
func (r *Replica) find(rec *record.Record) {
	if op := r.underWay[keyOf(rec)]; op != nil && rec.Origin == r.cfg.Self && op.seq == 0 {
		op.seq = rec.Seq
		r.numbered = append(r.numbered, op)
	}
}

// clearNumbersAbove clears the record numbers of this server's operations above last, because their records were
// truncated from the journal.
func (r *Replica) clearNumbersAbove(last record.Seq) {
	n := len(r.numbered)
	for ; n > 0 && r.numbered[n-1].seq > last; n-- {
		r.numbered[n-1].seq = 0
	}
	r.numbered = r.numbered[:n]
}

// stream releases newly numbered records to every joined slave.
func (r *Replica) stream() {
	for _, p := range r.peers {
		if p.joined && p.streamed < r.last.Seq && !r.paused(p) && !r.batchesFor(p) {
			if p.durable >= p.streamed {
				p.progressAt = r.now
			}
			p.streamed = r.last.Seq
			p.commitSent = r.commit
			r.out.Streams = append(r.out.Streams, Stream{To: p.id, Session: p.session, Epoch: r.epoch(), End: r.last.Seq})
		}
	}
}

// batchesFor reports whether records for an asynchronous copy are held back to form a batch. No write waits for
// that copy, and a frame, fsync and acknowledgement per write would slow the clients.
func (r *Replica) batchesFor(p *peer) bool {
	if p.role != roster.Async || p.hasClients {
		p.batchDue = 0
		return false
	}
	if p.batchDue == 0 {
		p.batchDue = r.now.Add(gatherFor)
	}
	if r.now >= p.batchDue || r.keptBytes.Above(p.streamed) >= gatherBytes {
		p.batchDue = 0
		return false
	}
	r.wake(p.batchDue)
	return true
}

// flush hands the Step's records to the journal in one batch.
func (r *Replica) flush() {
	if len(r.batch) == 0 {
		return
	}
	s := saved.Store{Records: r.batch}
	r.batch = nil
	if r.memory.Changed(memory.ManyChanges) {
		s.Memory = r.memory.ToStore()
	}
	r.storeSeq(s, r.last.Seq, nil)
}

// store issues a journal batch; act runs when it is durable.
func (r *Replica) store(s saved.Store, act func()) {
	r.flush()
	r.storeSeq(s, 0, act)
}

func (r *Replica) storeSeq(s saved.Store, seq record.Seq, act func()) {
	r.storeID++
	s.ID = r.storeID
	if len(r.storing) == 0 {
		r.syncedAt = r.now
	}
	r.out.Stores = append(r.out.Stores, s)
	r.storing = append(r.storing, storing{s.ID, seq, s.Hard, act})
}

// saveHard writes r.hard, the state that must survive a restart, to the journal. act runs when it is durable.
func (r *Replica) saveHard(act func()) {
	r.store(saved.Store{Hard: r.hard.Clone()}, act)
}

// stored handles the completion of all batches through id.
func (r *Replica) stored(id uint64) {
	before := r.durable
	for len(r.storing) > 0 && r.storing[0].id <= id {
		s := r.storing[0]
		r.storing = r.storing[1:]
		r.syncedAt = r.now
		r.durable = max(r.durable, s.seq)
		if s.hard != nil {
			r.stable = s.hard
		}
		if s.act != nil {
			s.act()
		}
	}
	if r.durable > before {
		if r.role() == wire.RoleMaster {
			r.master.pace.Acknowledged(r.cfg.Self, before, r.durable, time.Duration(r.now))
		}
		r.ackDurable()
	}
}

// cutTo drops the records after to from the in-memory state. The caller issues the Store.
func (r *Replica) cutTo(to record.Pos) {
	if to.Seq < r.applyTo {
		panic(fmt.Sprintf("blockrepl: bug: cut to %d below applied %d", to.Seq, r.applyTo))
	}
	r.flush()
	r.last = to
	r.durable = min(r.durable, to.Seq)
	for i := range r.storing {
		r.storing[i].seq = min(r.storing[i].seq, to.Seq)
	}
	r.sums.Cut(to)
	r.keptBytes.Cut(to.Seq)
	r.plainBytes.Cut(to.Seq)
	r.clientMaps.Cut(to.Seq, r.hard.State.Shared)
	r.clearNumbersAbove(to.Seq)
}

type lookup struct {
	seq record.Seq
	act func(record.Pos, bool)
}

// onLooked passes the shell's answer to every callback that waits for the checksum of record ev.Seq.
func (r *Replica) onLooked(ev Looked) {
	var acts []func(record.Pos, bool)
	r.lookups = slices.DeleteFunc(r.lookups, func(l lookup) bool {
		if l.seq == ev.Seq {
			acts = append(acts, l.act)
		}
		return l.seq == ev.Seq
	})
	for _, act := range acts { // a callback may start further lookups
		act(ev.Pos, ev.OK)
	}
}

// sumAt passes the header checksum of record seq to act, at once or after a journal lookup. With mend, damaged records
// are fetched from peers if possible.
func (r *Replica) sumAt(seq record.Seq, mend bool, act func(record.Pos, bool)) {
	if sum, ok := r.sums.At(seq); ok {
		act(record.Pos{Seq: seq, Sum: sum}, true)
		return
	}
	if seq+1 < r.first || seq > r.last.Seq { // first-1 is still known: the first kept record carries its checksum
		act(record.Pos{}, false)
		return
	}
	r.lookups = append(r.lookups, lookup{seq, act})
	r.out.Lookups = append(r.out.Lookups, Lookup{Seq: seq, Mend: mend})
}
