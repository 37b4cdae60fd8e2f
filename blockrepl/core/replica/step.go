package replica

import (
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// Comes from: the volume's loop. Does: passes one event to its handler, makes all progress that is then possible, and
// issues the new records as one journal batch. Goes to: Effects, which the loop carries out.

// Step handles one event and appends its effects to out.
func (r *Replica) Step(now Time, ev Event, out *Effects) {
	r.now = max(now, r.now)
	r.out = out
	if r.quiescence.quiescent {
		r.hearThroughLinks()
	} else if r.steppedAt != 0 && r.now.Sub(r.steppedAt) > r.cfg.PeerTimeout/2 {
		r.afterPause()
	}
	r.steppedAt = r.now
	if !isRoutine(ev) {
		r.unquiesce()
	}
	if r.role() != wire.RoleFailed {
		if r.distrustReason != r.hard.DistrustReason && !r.imageMismatch {
			r.hard.DistrustReason = r.distrustReason
			r.saveHard(r.sendStatusToAll) // once the distrust is durable, announce the new incarnation
		}
		ev.take(r) // calls the event's handler: submit for Submit, stored for Stored, and so on
		r.advance()
		r.sendForwards()
		r.failIfImageIsNeeded()
	} else {
		r.stepFailed(ev)
	}
	r.flush()
	if r.quiescence.quiescent && !r.idle() {
		r.unquiesce()
	}
	r.out = nil
}

// received dispatches a message to its handler. Messages of an old session are dropped; the sender learns
// that from the closed link.
func (r *Replica) received(ev Received) {
	p := r.peer(ev.Peer)
	if g, ok := ev.Msg.(*wire.StatusMessage); ok && p == nil {
		r.onNonMember(ev.Peer, ev.Session, g)
	}
	if p == nil || p.session == 0 {
		r.fromNonMember(ev)
		return
	}
	if p.session != ev.Session {
		return
	}
	p.lastHeard = r.now
	p.mutedAt = 0
	switch m := ev.Msg.(type) {
	case *wire.Append:
		r.onAppend(p, m)
	case *wire.Ack:
		r.onAck(p, m)
	case *wire.Forward:
		r.onForward(p, m)
	case *wire.Heartbeat:
		r.onHeartbeat(p, m)
	case *wire.HeartbeatAck:
		r.onHeartbeatAck(p, m)
	case *wire.Quiesce:
		r.onQuiesce(p, m)
	case *wire.ReadIndex:
		r.onReadIndex(p, m)
	case *wire.ReadIndexOK:
		r.onReadIndexOK(p, m)
	case *wire.Request:
		r.onRequest(p, m)
	case *wire.Waiting:
		r.onWaiting(p, m)
	case *wire.Refuse:
		r.onRefuse(p, m)
	case *wire.Zeroes:
		r.onZeroes(p, m)
	case *wire.Idle:
		r.onIdle(p, m)
	case *wire.StatusMessage:
		r.onStatusMessage(p, m)
	case *wire.Query:
		r.onQuery(p)
	case *wire.Prepare:
		r.onPrepare(p, m)
	case *wire.Promise:
		r.onPromise(p, m)
	case *wire.Join:
		r.onJoin(p, m)
	case *wire.Joined:
		r.onJoined(p, m)
	case *wire.StateUpdate:
		r.onStateUpdate(p, m)
	case *wire.StateAck:
		r.onStateAck(p, m)
	case *wire.Handover:
		r.onHandover(p, m)
	case *wire.HandoverReady:
		r.onHandoverReady(p, m)
	case *wire.TakeOver:
		r.onTakeOver(p, m)
	case *wire.Leaving:
		r.onLeaving(p, m)
	case *wire.Disk:
		p.disk = *m
	case *wire.Clients:
		r.onClients(p, m)
	}
}

// advance runs after every event and makes whatever progress is now possible.
func (r *Replica) advance() {
	switch r.role() {
	case wire.RoleMaster:
		r.advanceMaster()
	case wire.RoleCandidate:
		r.tryElect()
	}
	if r.failedImage == nil { // otherwise the journal stays as it is, for the time when the image returns
		r.advanceApply()
		r.advanceTrim()
	}
	r.settleCommands()
	r.advanceConfirms()
}

// advanceMaster runs after every event on a master: it commits, numbers and streams records, and serves the reads and
// roster changes that can now proceed.
func (r *Replica) advanceMaster() {
	r.commitMore()
	r.readmit()
	r.advanceMove()
	r.beginServing()
	r.advanceFreeze()
	r.numberThrottled()
	r.askForTurn()
	r.stream()
	r.master.pace.Numbered(r.last.Seq, r.commit, time.Duration(r.now))
	r.sendCommit()
	r.handOver()
	r.serveReads()
}

func (r *Replica) send(p *peer, m wire.Message) {
	if p.session == 0 {
		return
	}
	r.out.Sends = append(r.out.Sends, Send{p.id, p.session, m})
}

func (r *Replica) note(text string, args ...any) {
	r.out.Notes = append(r.out.Notes, Note{Text: text, Args: args})
}

func (r *Replica) warn(text string, args ...any) {
	r.out.Notes = append(r.out.Notes, Note{Text: text, Args: args, Warn: true})
}

// wake asks for a Tick at t.
func (r *Replica) wake(t Time) {
	if r.out.Wake == 0 || t < r.out.Wake {
		r.out.Wake = t
	}
}

func (r *Replica) result(res Result) {
	if res.ID != 0 {
		r.out.Results = append(r.out.Results, res)
	}
}

// fail takes this server out of service. It stops acknowledging, notifies its peers, and disconnects its
// clients without a reply so that they fail over.
func (r *Replica) fail(ev Failed) {
	text := NoteFailed
	if ev.Late {
		text = NoteNoImage
	}
	r.warn(text, "what", ev.What, "err", ev.Err)
	r.failure = fmt.Sprintf("%s: %v", ev.What, ev.Err)
	for _, p := range r.peers {
		if p.session != 0 {
			r.send(p, &wire.Leaving{Reason: r.failure, Failed: true})
		}
	}
	r.abandonFreeze()
	r.master = nil
	r.candidate = nil
	r.result(Result{ID: r.vowCommand})
	r.result(Result{ID: r.departure.command})
	r.batch = nil
	r.abortAll(health.Quote(r.failure))
}

// stepFailed handles the few events that a failed replica still answers.
func (r *Replica) stepFailed(ev Event) {
	failed := func(id uint64) {
		r.result(Result{ID: id, Err: ErrFailed, Why: []health.Reason{{Why: health.WhyFailed, Text: r.failure}}})
	}
	switch ev := ev.(type) {
	case Submit:
		for _, op := range ev.Ops {
			r.out.Abort = append(r.out.Abort, Abort{op.Conn, health.Quote(r.failure)})
		}
	case LinkUp:
		if p := r.peer(ev.Peer); p != nil {
			p.session = ev.Session
			r.send(p, &wire.Leaving{Reason: r.failure, Failed: true})
		}
	case Promote:
		failed(ev.ID)
	case Forget: // redirect to the master: the status advises excluding this very server
		if m := r.hard.State.Master(); !m.IsZero() && m != r.cfg.Self {
			r.result(Result{ID: ev.ID, Err: &ElsewhereError{m}})
		} else {
			failed(ev.ID)
		}
	case Resolve:
		failed(ev.ID)
	case Confirm:
		failed(ev.ID)
	case Resize:
		failed(ev.ID)
	case CommitMark:
		failed(ev.ID)
	case KeepOut:
		failed(ev.ID)
	case Freeze:
		failed(ev.ID)
	case Thaw:
		failed(ev.ID)
	case SetOptions:
		failed(ev.ID)
	case SetMember:
		failed(ev.ID)
	case Move:
		failed(ev.ID)
	case InitStart:
		failed(ev.ID)
	case Init:
		failed(ev.ID)
	case Stop:
		r.result(Result{ID: ev.ID})
	}
}
