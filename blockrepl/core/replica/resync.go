package replica

import (
	"math"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/tail"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A resync copies the extents that differ from the master's, because the needed records are trimmed or this
// image is distrusted. Hard.Resync tracks it across restarts:
//
//  1. beginResync: Hard.Resync is durable, the journal restarts after Base (S0).
//  2. The stream from S0+1 goes to the journal as always; nothing is applied.
//  3. The shell compares and copies extents; resyncProgress notes how far.
//     If the image is a known earlier state, it copies only what has changed since (known.go).
//  4. With the last extent Target (S1) is known: S0+1..S1 are applied, which
//     leaves the image as the state at S1; the next image fsync clears Hard.Resync.

// resync is the in-memory state of a resync. Hard.Resync is the part that survives a restart.
type resync struct {
	task uint64 // ID of the newest ResyncTask
	// running: the shell is copying.
	// Invariant: it implies that Hard.Resync is set, its Target is 0, and this slave is joined.
	running bool
	// ending is set once the image fsync that will clear Hard.Resync has been requested.
	// Invariant: it implies that Hard.Resync is set, and 0 < Target <= applied.
	ending bool
	// saving: Hard.Resync is cleared, but not yet durably.
	// Invariant: it implies hard.Resync == nil.
	saving bool
}

// resyncing reports whether this server tells its peers that it is being resynced. That lasts until Hard.Resync is
// durably cleared, since a crash before that would leave this server unpromotable.
func (r *Replica) resyncing() bool {
	return r.hard.Resync != nil || r.resync.saving
}

// Mixed returns the number of the record that must be applied before a resynced image is consistent, because the
// master's image changed during the copy. It is the maximum number while copying, and 0 without a resync.
func (r *Replica) Mixed() record.Seq {
	switch m := r.hard.Resync; {
	case m == nil:
		return 0
	case m.Target == 0:
		return math.MaxUint64
	default:
		return m.Target
	}
}

// beginResync discards this server's journal and marks its image as inconsistent. The caller stores Hard.Resync
// with the reset.
func (r *Replica) beginResync(base record.Pos, t writers.ClientMap) {
	r.warn(NoteResync, "seq", uint64(base.Seq), "master", r.slave.master.String())
	r.beginAfter(base, t)
	r.hard.Resync = &saved.Resync{Base: base.Seq, High: base.Seq}
	r.trust()
	r.resync = resync{task: r.resync.task}
}

// beginAfter resets the journal to start after record base, and treats the image and the client map t as being at base.
// The caller issues the Store with the Reset.
func (r *Replica) beginAfter(base record.Pos, t writers.ClientMap) {
	r.flush()
	for i := range r.storing {
		r.storing[i].seq = 0
	}
	r.last = base
	r.durable = 0
	r.first = base.Seq + 1
	r.commit = base.Seq
	r.applied = base.Seq
	r.applyTo = base.Seq
	r.sums = tail.NewSums(base, []uint64{base.Sum})
	r.keptBytes.Reset(base.Seq)
	r.plainBytes.Reset(base.Seq)
	r.clientMaps.Begin(t)
	r.hard.Checkpoint = base.Seq
	r.hard.Image = nil
	r.redo = redo{}
	// Cancel the effects that are not carried out yet, because they refer to the dropped journal, whose numbers now
	// name other records.
	r.out.Apply = 0
	r.out.SyncImage = 0
	r.out.Trim = 0
	r.forgetForwards()
}

// continueResync tells the shell to start or resume copying the master's image.
func (r *Replica) continueResync() {
	m := r.hard.Resync
	if m == nil || !r.slave.joined || r.resync.running {
		return
	}
	if m.Target != 0 { // all is copied
		r.resyncApplied()
		return
	}
	p := r.peer(r.slave.master)
	if p == nil || p.session == 0 {
		return
	}
	r.resync.running = true
	r.resync.task++
	r.out.Resync = &ResyncTask{ID: r.resync.task, To: p.id, Session: p.session, Epoch: r.hard.Following, From: m.Offset, Size: r.clientMaps.Applied.Size, High: m.High,
		Base: m.Base, Known: m.Known}
}

// stopResync stops copying the master's image. The saved progress in Hard.Resync stays, so that the resync can resume.
func (r *Replica) stopResync() {
	if r.resync.running {
		r.resync.running = false
		r.out.Resync = &ResyncTask{Stop: true}
	}
}

// resyncProgress records how far the shell has copied the image. Late reports of an older task are ignored, because
// they could end the copy here while the shell still writes extents over applied records.
func (r *Replica) resyncProgress(ev ResyncProgress) {
	m := r.hard.Resync
	if m == nil || !r.resync.running || ev.Task != r.resync.task || m.Target != 0 {
		return
	}
	if ev.Doubted {
		r.compareAllBlocks(m)
		return
	}
	m.Offset = max(m.Offset, ev.Offset)
	m.High = max(m.High, ev.Applied)
	if ev.Done {
		r.resync.running = false
		r.hard.Image = ev.Image
		m.Target = max(m.High, m.Base)
		m.Known = m.Known.After(m.Offset)
		if m.Known != nil {
			m.Known.Image = nil // the saved state has space for one set of samples
		}
		r.note(NoteCompared, "from", uint64(m.Base+1), "to", uint64(m.Target))
	}
	r.saveHard(r.resyncApplied)
}

// resyncApplied requests an image fsync once Target is applied. The resulting checkpoint clears Hard.Resync.
func (r *Replica) resyncApplied() {
	m := r.hard.Resync
	if m == nil || m.Target == 0 || r.resync.ending || r.applied < m.Target {
		return
	}
	r.resync.ending = true
	r.out.SyncImage = r.applied
}

// endResync clears Hard.Resync if the checkpoint has reached Target. The caller stores Hard and, once that is
// durable, calls ended to notify the master.
func (r *Replica) endResync() (ended func()) {
	m := r.hard.Resync
	if m == nil || m.Target == 0 || r.hard.Checkpoint < m.Target {
		return nil
	}
	r.hard.Resync = nil
	r.resync = resync{task: r.resync.task, saving: true}
	r.note(NoteResyncOver, "seq", uint64(r.hard.Checkpoint))
	r.readsApplied()
	task := r.resync.task
	return func() {
		if !r.resync.saving || r.hard.Resync != nil || r.resync.task != task {
			return
		}
		r.resync.saving = false
		if a := r.ack(); a != nil {
			r.send(r.peer(r.slave.master), a)
		}
	}
}
