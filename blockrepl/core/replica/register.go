package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The saved state holds this server's roster.Register. Only this file changes its promise, and only through
// the methods that package roster tests in all orders of events. Callers store the state before they answer.

func (r *Replica) register() *roster.Register {
	return &roster.Register{Promised: r.hard.Promised, Accepted: r.hard.State.Roster}
}

// mayPromise reports whether this server could promise epoch e to a candidate. It changes nothing.
func (r *Replica) mayPromise(e record.Epoch) bool { return r.register().Promise(e) }

// promise records this server's promise of epoch e, after which it rejects older epochs. e comes from nextEpoch or has
// passed mayPromise.
func (r *Replica) promise(e record.Epoch) {
	if g := r.register(); g.Promise(e) {
		r.hard.Promised = g.Promised
	}
}

// accept adopts the state st and its roster, if roster.Register allows it. whole is true if no record of this journal
// would be truncated.
func (r *Replica) accept(st *wire.State, whole bool) error {
	g := r.register()
	if err := g.Accept(r.me(), &st.Roster, whole); err != nil {
		return err
	}
	r.hard.State, r.hard.Promised = *st, g.Promised
	return nil
}

// acceptsEpoch reports whether this server accepts records and heartbeats of epoch e.
func (r *Replica) acceptsEpoch(e record.Epoch) bool { return r.register().Takes(e) }
