package replica

import "github.com/blockrepl/blockrepl/blockrepl/core/wire"

// Comes from: any message that carries a roster. Does: restores the volume's settings on a member whose state was
// stored by release 0.2.0, which dropped them. Goes to: the message's handler.

// restoreSettings restores the volume's settings from a peer's message, if this server has none and the message carries
// the same roster. Release 0.2.0 dropped the settings when it stored the state.
func (r *Replica) restoreSettings(m wire.Message) {
	st := stateIn(m)
	own := &r.hard.State
	if st != nil && st.UUID == own.UUID && own.Settings == "" && r.master == nil && st.Compare(&own.Roster) == 0 {
		own.Settings = st.Settings
	}
}

// stateIn returns the state that a message carries, or nil.
func stateIn(m wire.Message) *wire.State {
	switch m := m.(type) {
	case *wire.StatusMessage:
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
