package writers

import (
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A fence or a takeover attaches a client that may never write. During an unfinished init, restore or clone, such an
// attachment is passive: the volume still counts as partly filled, and the command can be repeated once the client has
// left. Before the client's first write, its server commits a mark with MarkPayload.Writes, which ends the fill.
// The client's own server sends both marks.

// PassiveIdentity stands, in ClientMap.Generations, for all clients that have attached passively and left without a
// write. No client can have this identity.
const PassiveIdentity = InitIdentity + " passive"

// passiveMax bounds ClientMap.Passive. Further clients count as having written, so that no command overwrites the volume.
const passiveMax = 64

// AttachesPassively reports whether an attachment of identity that comes without a write is passive.
func (t *ClientMap) AttachesPassively(identity string) bool {
	return t.Fills.Now().Marked && ClientIdentity(identity) == identity
}

// notePassive applies a change to t.Passive. It must run before the change is applied to t.Entries.
func (t *ClientMap) notePassive(c *Change) {
	m := c.mark
	switch {
	case m == nil:
	case m.Detach:
		t.forgetPassive(m.Writes)
	default:
		earlier := t.entry(m.Identity)
		neverWrote := earlier == nil || earlier.Gen == 0 || t.forgetPassive(earlier.Gen)
		if m.Passive && neverWrote && len(t.Passive) < passiveMax {
			t.Passive = append(slices.Clip(t.Passive), c.Seq)
		}
	}
}

// forgetPassive removes a generation from t.Passive, and reports whether it was there.
func (t *ClientMap) forgetPassive(gen record.Seq) bool {
	i := slices.Index(t.Passive, gen)
	if i >= 0 {
		t.Passive = slices.Concat(t.Passive[:i], t.Passive[i+1:])
	}
	return i >= 0
}

// Generations returns the newest generation of each identity that has written, or can still write. The newest
// generation of all other identities is listed under PassiveIdentity.
func (t *ClientMap) Generations() map[string]record.Seq {
	gens := map[string]record.Seq{}
	for _, e := range t.Entries {
		if e.Gen == 0 { // the client was shut out before it ever attached
			continue
		}
		if !e.Attached && slices.Contains(t.Passive, e.Gen) {
			e.Identity = PassiveIdentity
		}
		gens[e.Identity] = max(gens[e.Identity], e.Gen)
	}
	return gens
}
