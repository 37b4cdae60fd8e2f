package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Resize and CommitMark, here or forwarded by a slave. Does: numbers the command's record at once, or
// refuses it. Goes to: store.go; commit.go answers the command.
//
// A client waits for its write, so a write is queued and resent until it is numbered. An operator gives up, and
// then acts on the volume as it is. So a command's record is offered to one mastership, once (rule M12).

// commandsMax bounds the commands whose record awaits its outcome. Further ones are refused.
const commandsMax = 1024

// resize numbers a change of the volume's size.
func (r *Replica) resize(ev Resize) {
	if _, witness := r.witness(&r.hard.State); !witness && ev.Size < r.clientMaps.Numbered.Size {
		r.refuse(ev.ID, shrinks(r.clientMaps.Numbered.Size))
		return
	}
	if !ev.Epoch.IsZero() && ev.Epoch != r.epoch() {
		r.refuse(ev.ID, health.Fact(health.WhyOtherMaster))
		return
	}
	r.offer(ev.ID, record.NewResize(ev.Size))
}

func shrinks(size int64) health.Reason { return health.Fact(health.WhyShrinks, size) }

// commitMark handles a CommitMark command by offering its record to the master. The record takes effect when the applier
// reaches it.
func (r *Replica) commitMark(ev CommitMark) {
	if ev.RollbackTo != 0 && r.role() != wire.RoleMaster { // refuse a rollback: only the master has checked that no client is attached
		r.refuse(ev.ID, health.Fact(health.WhyOtherMaster))
		return
	}
	r.offer(ev.ID, writers.MarkPayload{Detach: true, Command: &ev.Command, Precondition: ev.Precondition, Standby: ev.Standby}.Record())
}

// offer passes a command's record to the current master, which may be this server. It refuses the command if there is
// no master.
func (r *Replica) offer(id uint64, rec *record.Record) {
	op := r.own(&Op{Rec: rec, command: true, result: id}, 0)
	_, witness := r.witness(&r.hard.State)
	switch {
	case witness:
		r.refuseElsewhere(id)
	case len(r.commands) >= commandsMax:
		r.refuse(id, notNow(health.Fact(health.WhyManyCommands, commandsMax)))
	case r.role() == wire.RoleMaster:
		r.orderCommand(op)
	case r.follows():
		r.forward(op)
	default:
		r.refuse(id, notNow(r.masterless()))
	}
	if r.underWay[keyOf(rec)] == op {
		r.commands = append(r.commands, op)
	}
}

// follows reports whether this server is the slave of a master that answers.
func (r *Replica) follows() bool {
	p := r.peer(r.slave.master)
	return r.role() == wire.RoleSlave && r.slave.joined && p != nil && !r.unheard(p)
}

// masterless explains why a server that neither leads nor follows has no master.
func (r *Replica) masterless() health.Reason {
	if r.role() == wire.RoleCandidate {
		return health.Because(health.WhyBecoming)
	}
	return health.Fact(health.WhyNoMasterAnswers, r.cfg.Self)
}

// notNow marks the reason for a refusal as temporary. The shell retries a command that is refused this way while its
// caller waits.
func notNow(cause health.Reason) health.Reason {
	return health.Reason{Why: health.WhyNotNow, Cause: &cause}
}

// isCommand reports whether a forwarded record is that of a command.
func isCommand(rec *record.Record) bool {
	return rec.Kind == record.KindResize || writers.CommandOf(rec) != nil
}

// orderCommand numbers a command's record on the master, or refuses it. The record goes ahead of the queued writes,
// which is safe because none of those writes has been acknowledged.
func (r *Replica) orderCommand(op *Op) {
	if why := r.outdated(op.Rec); why.Why != "" {
		r.refuseOp(op, wire.CodeRange, why)
		return
	}
	if why := r.obstacle(op.Rec); why.Why != "" {
		r.refuseOp(op, wire.CodeHeld, why)
		return
	}
	if op.command {
		op.link, r.underWay[keyOf(op.Rec)] = r.slave.link, op
	}
	r.number(op.Rec)
}

// outdated returns why a command's record must never be numbered, or the zero Reason.
func (r *Replica) outdated(rec *record.Record) health.Reason {
	clientMap := &r.clientMaps.Numbered
	if rec.Time != 0 { // an earlier master has sealed the record, so it has been offered before (rule M12)
		return health.Fact(health.WhyOtherMaster)
	}
	if rec.Kind == record.KindResize {
		if rec.Length < clientMap.Size {
			return shrinks(clientMap.Size)
		}
		return health.Reason{}
	}
	m, _ := writers.ReadMark(rec) // cannot fail: this server made the record, or isCommand has parsed it
	if why := r.refusedByStandby(&m, rec.Origin); why.Why != "" {
		return why
	}
	switch b := m.Precondition; {
	case m.Command.RollbackTo != 0 && rec.Origin != r.cfg.Self, b != nil && (b.Epoch != r.epoch() || b.AsOf < r.master.start):
		return health.Fact(health.WhyOtherMaster)
	case b == nil:
	case r.master.snapshots.Outdates(b):
		return health.Fact(health.WhyOtherCommand)
	case b.Unused && clientMap.AttachedAfter(b.AsOf) != "":
		return health.Fact(health.WhyAttachedSince, health.Name(clientMap.AttachedAfter(b.AsOf)))
	}
	return health.Reason{}
}

// obstacle returns why a command's record would not commit soon if it were numbered now, or the zero Reason. The caller
// then refuses the command, because the record would stay in the journal and take effect at some unknown later time.
func (r *Replica) obstacle(rec *record.Record) health.Reason {
	switch m := r.master; {
	case !m.serving:
		return health.Because(health.WhyBecoming)
	case m.handover != nil:
		return health.Because(health.WhyHandsOver, m.handover.to)
	case r.frozen():
		return health.Fact(health.WhyFrozen)
	case rec != nil && r.snapshotsInconsistentState(rec):
		return health.Fact(health.WhyStandbyMoves)
	case rec != nil && !r.hasSpace(rec):
		return health.Because(health.WhyNoSpace, r.lackingSpace(0))
	}
	for _, p := range r.peers {
		if r.writesWaitFor(p.id) && (!p.joined || p.state == health.Down) {
			return health.Because(health.WhySilent, p.id)
		}
	}
	return health.Reason{}
}

// settleCommands refuses the commands whose record was offered to an earlier mastership, or over an earlier link,
// and is missing from the log (rule M8). It waits until the present epoch has committed, since until then another
// server may still become master with that record.
func (r *Replica) settleCommands() {
	if len(r.commands) == 0 {
		return
	}
	s := &r.slave
	settled := r.role() == wire.RoleMaster && r.master.serving || s.joined && s.cutoffSettled && r.commit >= s.epochStart
	r.commands = slices.DeleteFunc(r.commands, func(op *Op) bool {
		if settled && op.seq == 0 && op.link != s.link && r.underWay[keyOf(op.Rec)] == op {
			delete(r.underWay, keyOf(op.Rec))
			r.refuse(op.result, health.Fact(health.WhyRecordLost))
		}
		return r.underWay[keyOf(op.Rec)] != op
	})
}

// forgetCommands fails the commands in flight with ErrUnknown when the journal is reset, because their records may be
// among those that the reset skips.
func (r *Replica) forgetCommands() {
	for _, op := range r.commands {
		if r.underWay[keyOf(op.Rec)] == op {
			delete(r.underWay, keyOf(op.Rec))
			r.result(Result{ID: op.result, Err: ErrUnknown, Why: []health.Reason{health.Fact(health.WhyJournalAnew)}})
		}
	}
	r.commands = nil
}

// withdraw cancels the remaining steps of a command whose caller no longer waits. A numbered record, a proposed roster
// and a candidacy cannot be taken back.
func (r *Replica) withdraw(id uint64) {
	r.confirms = slices.DeleteFunc(r.confirms, func(c confirm) bool { return c.ID == id })
	if r.poll.open && (r.poll.ask.ID == id || r.poll.resolveID == id) {
		r.poll = poll{}
	}
	if m := r.master; m != nil { // otherwise forceIfStuck could still lead alone for the command
		m.commands = slices.DeleteFunc(m.commands, func(c rosterCommand) bool { return c.command == id })
		m.keptOut = slices.DeleteFunc(m.keptOut, func(k uint64) bool { return k == id })
	}
}
