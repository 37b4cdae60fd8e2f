package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A witness votes but holds no data. It promises epochs and accepts rosters like any server (candidate.go,
// change.go), but receives no records and never leads, so two copies and a witness fail over like three
// copies. It also remembers the positions of the in-sync copies, to detect one that was restored to an older
// state (rule R9).

// witness reports whether this server is a witness in st.
func (r *Replica) witness(st *wire.State) (roster.Member, bool) {
	m, ok := st.Member(r.cfg.Self)
	return m, ok && m.Role == roster.Witness
}

// failedImage is the failure of an image that a witness does not need.
type failedImage struct {
	Failed
	under roster.Roster // the accepted roster at the time of the failure
}

// onFailed takes this server out of service, unless it is a witness and only its image has failed. A vote needs only
// the journal.
func (r *Replica) onFailed(ev Failed) {
	_, witness := r.witness(&r.hard.State)
	if ev.What != "image" || !witness && !ev.Witness {
		r.fail(ev)
		return
	}
	r.failedImage = &failedImage{ev, r.hard.State.Roster}
	r.note(NoteOldImageFails, "err", ev.Err)
	// A copy that became the witness still gets records over the same link. Leaving ends that, and the status message
	// that follows tells the master that the vote is still there.
	if p := r.peer(r.slave.master); r.slave.joined && p != nil {
		r.leaveMaster()
		r.send(p, &wire.Leaving{Reason: "the old image of the witness has failed"})
		r.send(p, r.statusMessage())
	}
}

// failIfImageIsNeeded takes a server with a failed image out of service once it is no longer a witness.
func (r *Replica) failIfImageIsNeeded() {
	f := r.failedImage
	if f == nil || r.role() == wire.RoleFailed {
		return
	}
	_, witness := r.witness(&r.hard.State)
	if r.askedAsCopy || r.role() != wire.RoleSlave || !witness && f.under.Compare(&r.hard.State.Roster) != 0 {
		r.fail(f.Failed)
	}
}

// HasFailed reports whether this server is out of service. It then promises and accepts nothing more.
func (r *Replica) HasFailed() bool { return r.role() == wire.RoleFailed }

// trustVote lets a witness that has lost data vote again. If the witness still has an image from its time as a copy,
// that image remains wrong, so it is marked for a resync: the witness must not become a copy again merely by catching
// up.
func (r *Replica) trustVote() {
	if r.distrustReason != "" && !r.cfg.Imageless {
		r.stopResync()
		r.hard.Resync = &saved.Resync{}
		r.resync = resync{task: r.resync.task}
	}
	r.trust()
}

// rememberCommit notes, on a witness, that every in-sync server holds the records through the heartbeat's commit
// number. The note is persisted with the next write of the memory list.
func (r *Replica) rememberCommit(h *wire.Heartbeat) {
	st := &r.hard.State
	if _, ok := r.witness(st); !ok || h.Commit == 0 || !r.acceptsEpoch(h.Epoch) {
		return
	}
	for _, s := range st.InSync {
		if m := r.memory.Of(s.ID); m.Server.IsZero() || m.Incarnation != s.Incarnation || m.Epoch.Less(h.Epoch) || m.Durable.Seq < h.Commit {
			r.memory.Note(wire.Memory{Server: s.ID, Incarnation: s.Incarnation, Epoch: h.Epoch, Durable: record.Pos{Seq: h.Commit}})
		}
	}
}

// NeedsImage reports whether a server that opened no image now needs one.
func (r *Replica) NeedsImage() bool {
	return r.cfg.Imageless && (r.askedAsCopy || r.HasCopy() && !r.blank())
}

// HasCopy reports whether this server holds or will hold the volume's data, and may therefore serve clients.
func (r *Replica) HasCopy() bool {
	st := &r.hard.State
	if r.blank() {
		st = &r.cfg.Create
	}
	m, ok := st.Member(r.cfg.Self)
	return ok && m.Role != roster.Witness
}
