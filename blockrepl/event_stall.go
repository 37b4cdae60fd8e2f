package blockrepl

import (
	"context"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/explain"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
)

// Comes from: the sweep of a volume, once a second. Does: finds out whether its writes wait, for whatever
// reason. Goes to: an event when they have for some seconds, and one when they go on.

// waits is what people were told of it. All but look is the sweep's.
type waits struct {
	look  atomic.Bool  // something was noted since all was well
	since replica.Time // since when writes wait; zero: they do not
	told  bool
}

// tellWaits looks, unless nothing has happened since all was well.
func (v *Volume) tellWaits() {
	w := &v.waits
	if !w.look.Swap(false) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), sweepEvery/2)
	defer cancel()
	view, err := v.View(ctx)
	if err != nil { // the loop may go on
		w.look.Store(true)
		return
	}
	if _, member := view.Config.Member(view.Self); view.Blank || v.witness || !member {
		return
	}
	now := v.s.opt.Clock()
	if view.State != health.Suspended {
		if w.told {
			v.happened(v.waitEvent(&view, client.EventWaitOver, "go", "writes go on", nil))
		}
		w.since, w.told = 0, false
		return
	}
	w.look.Store(true)
	if w.since == 0 {
		w.since = now
	}
	if !w.told && now.Sub(w.since) > 2*v.s.opt.PeerTimeout {
		w.told = true
		reason, next := explain.View(&view, nil)
		text := "writes wait: " + reason
		if view.Role != wire.RoleMaster { // which may go on without this server
			text = "clients of server " + view.Self.String() + " wait: " + reason
		}
		v.happened(v.waitEvent(&view, client.EventWaiting, "wait", text, map[string]string{"reason": reason, "next": next}))
	}
}

// waitEvent makes one that counts as heard when another server tells it as well: where nobody leads, the
// first by id does.
func (v *Volume) waitEvent(view *replica.View, kind client.EventKind, value, text string, args map[string]string) client.StateChange {
	e := client.StateChange{Kind: kind, Text: text, Warn: kind == client.EventWaiting, Args: args, Fact: view.Config.UUID.String() + " writes=" + value}
	for _, p := range view.Peers {
		if view.Role != wire.RoleMaster && p.InSync && p.State == health.Live && p.Server.Compare(view.Self) < 0 {
			e.Heard = true
		}
	}
	return e
}
