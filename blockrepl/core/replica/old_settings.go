package replica

import "github.com/blockrepl/blockrepl/blockrepl/core/wire"

// Comes from: any message that carries a roster. Does: keeps the volume's settings while a member runs 0.2.0, which
// neither stores nor sends them. Goes to: the message's handler.

// keepSettings adds this server's settings to the roster of such a member. In turn, a member that has been upgraded
// takes them from a peer that has the same roster.
func (r *Replica) keepSettings(p *peer, m wire.Message) {
	st, own := stateIn(m), &r.hard.State
	switch {
	case st == nil || st.UUID != own.UUID:
	case p.noSettings:
		st.Settings = own.Settings
	case own.Settings == "" && r.master == nil && st.Compare(&own.Roster) == 0:
		own.Settings = st.Settings
	}
}

// stateIn returns the state that a message carries, or nil.
func stateIn(m wire.Message) *wire.State {
	switch m := m.(type) {
	case *wire.Greeting:
		return &m.State
	case *wire.Prepare:
		return &m.State
	case *wire.Promise:
		return &m.Greeting.State
	case *wire.Join:
		return &m.State
	case *wire.StateUpdate:
		return &m.State
	case *wire.HandoverReady:
		return &m.State
	}
	return nil
}
