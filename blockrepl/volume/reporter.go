package volume

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/loglimit"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/report/events"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
)

// Comes from: the notes and effects of the state machine, the warnings of this package, and the sweep. Does: turns them
// into log lines and events, and limits the rate of repeated lines. Goes to: the log and the event log.

// reporter tells the operator about one volume.
type reporter struct {
	v     *Volume
	story *events.Story  // owned by the loop
	lines loglimit.Lines // limits the rate of the log and of the recent events
	stall stall

	describer describer // describes the image on its disk, for an operator who has only that disk
}

func (r *reporter) init(v *Volume) {
	r.v = v
	r.describer.init(v)
	r.stall.recheck.Store(true)
}

// close writes the log lines that the rate limit has held back. The loop must have ended.
func (r *reporter) close() { callAll(r.lines.Due(r.v.host.Clock(), true)) }

// note writes a state change to the log and the events. Of repeated lines only the newest is logged. All
// states of a peer count as one kind, so the last line shows the current state.
func (r *reporter) note(n *replica.Note) {
	v := r.v
	r.noteFacts(n)
	say := explain.Speaker{Volume: v.Name()}
	level := slog.LevelInfo
	if n.Warn {
		level = slog.LevelWarn
	}
	r.stall.recheck.Store(true)
	at := v.host.Wall()
	if e, ok := r.story.Noted(n, say); ok {
		v.emit(e)
	}
	n = &replica.Note{Text: n.Text, Args: say.Args(n.Args), Warn: n.Warn}
	r.lines.Write(v.host.Clock(), kindOf(n.Text, n.Args), func(left int) {
		args := unlogged(n.Args, left)
		v.logr.Log(context.Background(), level, n.Text, args...)
		v.host.Events.AddNote(at, v.Name(), &replica.Note{Text: n.Text, Args: args, Warn: n.Warn})
	})
}

// noteFacts logs, at debug level, the details that a note's text omits.
func (r *reporter) noteFacts(n *replica.Note) {
	v := r.v
	if !v.logr.Enabled(context.Background(), slog.LevelDebug) {
		return
	}
	for _, a := range n.Args {
		if list, ok := a.([]health.Reason); ok && explain.Facts(list...) != "" {
			v.logr.Debug(n.Text, "facts", explain.Facts(list...))
		}
	}
}

// kindOf returns the rate-limiting key of a line: its text and its peer.
func kindOf(text string, args []any) string {
	// The notes "full" and "has space" share a key, so that the last line logged shows the current state.
	text = replica.ConstantOf(text)
	switch text {
	case replica.NoteJournalFull, replica.NoteJournalHasSpace:
		text = "space"
	case replica.NoteImageFull, replica.NoteImageHasSpace:
		text = "image space"
	}
	for i := 0; i+1 < len(args); i += 2 {
		if args[i] == "peer" {
			return fmt.Sprint(text, " ", args[i+1])
		}
	}
	return text
}

func unlogged(args []any, left int) []any {
	if left == 0 {
		return args
	}
	return append(slices.Clone(args), "unlogged", left)
}

// flushLog writes the log lines that the rate limit has held back, once they are due. It does so on the loop, which
// writes most lines, to keep them in order.
func (r *reporter) flushLog() {
	v := r.v
	if writes := r.lines.Due(v.host.Clock(), false); len(writes) > 0 {
		if !v.in.call(func() { callAll(writes) }) { // the loop has stopped
			callAll(writes)
		}
	}
}

func callAll(fs []func()) {
	for _, f := range fs {
		f()
	}
}

// emitChanges emits an event for each change of master, in-sync set or size in a round.
func (r *reporter) emitChanges(e *replica.Effects) {
	v := r.v
	var list []client.StateChange
	if st, ok := v.rep.InForce(); ok {
		list = r.story.Leads(st)
	} else {
		for i := range e.Stores {
			if h := e.Stores[i].Hard; h != nil {
				list = append(list, r.story.Heard(h)...)
			}
		}
	}
	for _, change := range list {
		v.emit(change)
	}
	if change, ok := r.story.Sized(v.rep.Size()); ok {
		v.emit(change)
	}
}

// stall tracks a write stall. The sweep owns all fields except recheck.
type stall struct {
	recheck  atomic.Bool  // the state may have changed since it was last found healthy
	since    replica.Time // start of the stall, or zero
	reported bool
}

// emitStall emits an event when writes have been blocked for a few seconds, for any reason, and another when
// they continue. The sweep calls it.
func (r *reporter) emitStall() {
	v := r.v
	w := &r.stall
	if !w.recheck.Swap(false) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), sweepEvery/2)
	defer cancel()
	status, err := v.Status(ctx)
	if err != nil { // retry at the next sweep
		w.recheck.Store(true)
		return
	}
	if _, member := status.Config.Member(status.Self); status.Blank || v.witness || !member {
		return
	}
	now := v.host.Clock()
	if status.State != health.Suspended {
		if w.reported {
			v.emit(waitEvent(&status, client.EventWaitOver, "go", "writes continue", nil))
		}
		w.since = 0
		w.reported = false
		return
	}
	w.recheck.Store(true)
	if w.since == 0 {
		w.since = now
	}
	if !w.reported && now.Sub(w.since) > 2*v.host.PeerTimeout {
		w.reported = true
		reason, next := explain.Status(&status, nil)
		text := "writes wait: " + reason
		if status.Role != wire.RoleMaster { // the master may be writing without this server
			text = "clients of server " + status.Self.String() + " wait: " + reason
		}
		v.emit(waitEvent(&status, client.EventWaiting, "wait", text, map[string]string{"reason": reason, "next": next}))
	}
}

// waitEvent builds the event that writes wait, or continue again. A slave marks the event as second-hand (Heard) if a
// live in-sync peer has a lower id, so that exactly one server reports a stall when there is no master.
func waitEvent(status *replica.Status, kind client.EventKind, value, text string, args map[string]string) client.StateChange {
	e := client.StateChange{Kind: kind, Text: text, Warn: kind == client.EventWaiting, Args: args, Fact: status.Config.UUID.String() + " writes=" + value}
	for _, p := range status.Peers {
		if status.Role != wire.RoleMaster && p.InSync && p.State == health.Live && p.Server.Compare(status.Self) < 0 {
			e.Heard = true
		}
	}
	return e
}

// PostNote queues a note for the log and the events.
func (v *Volume) PostNote(n *replica.Note) { v.in.call(func() { v.reporter.note(n) }) }

// logLimited writes a rate-limited log line.
func (v *Volume) logLimited(level slog.Level, text string, args ...any) {
	v.reporter.lines.Write(v.host.Clock(), kindOf(text, args), func(left int) {
		v.logr.Log(context.Background(), level, text, unlogged(args, left)...)
	})
}

func (v *Volume) emit(e client.StateChange) {
	e.Volume = v.Name()
	v.host.Emit(e)
}

// Warn logs a rate-limited warning.
func (v *Volume) Warn(text string, args ...any) { v.logLimited(slog.LevelWarn, text, args...) }
