package server

import (
	"context"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
)

// Comes from: the volume's sweep, once a second. Does: detects that writes are blocked, for any reason. Goes
// to: one event after a few seconds, and another when they resume.

// waits tracks a write stall. The sweep owns all fields except look.
type waits struct {
	look     atomic.Bool  // the state may have changed since it was last found healthy
	since    replica.Time // start of the stall, or zero
	reported bool
}

// emitStall emits the start or end of a stall.
func (v *Volume) emitStall() {
	w := &v.waits
	if !w.look.Swap(false) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), sweepEvery/2)
	defer cancel()
	view, err := v.View(ctx)
	if err != nil { // retry at the next sweep
		w.look.Store(true)
		return
	}
	if _, member := view.Config.Member(view.Self); view.Blank || v.witness || !member {
		return
	}
	now := v.s.opt.Clock()
	if view.State != health.Suspended {
		if w.reported {
			v.emit(v.waitEvent(&view, client.EventWaitOver, "go", "writes go on", nil))
		}
		w.since, w.reported = 0, false
		return
	}
	w.look.Store(true)
	if w.since == 0 {
		w.since = now
	}
	if !w.reported && now.Sub(w.since) > 2*v.s.opt.PeerTimeout {
		w.reported = true
		reason, next := explain.View(&view, nil)
		text := "writes wait: " + reason
		if view.Role != wire.RoleMaster { // the master may be writing without this server
			text = "clients of server " + view.Self.String() + " wait: " + reason
		}
		v.emit(v.waitEvent(&view, client.EventWaiting, "wait", text, map[string]string{"reason": reason, "next": next}))
	}
}

// waitEvent builds a stall event. A slave marks it as second-hand if a live in-sync peer has a lower id, so
// that one server reports a stall without a master.
func (v *Volume) waitEvent(view *replica.View, kind client.EventKind, value, text string, args map[string]string) client.StateChange {
	e := client.StateChange{Kind: kind, Text: text, Warn: kind == client.EventWaiting, Args: args, Fact: view.Config.UUID.String() + " writes=" + value}
	for _, p := range view.Peers {
		if view.Role != wire.RoleMaster && p.InSync && p.State == health.Live && p.Server.Compare(view.Self) < 0 {
			e.Heard = true
		}
	}
	return e
}
