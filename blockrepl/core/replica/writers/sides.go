package writers

import "github.com/blockrepl/blockrepl/journal/record"

// WroteThere reports whether a client last wrote on the other side of a split brain, and would miss its own
// writes on ours. The two tables agree through number common. theirs is nil if it has not been received.
// there reports whether a server is on the other side.
func WroteThere(identity string, ours, theirs *ClientMap, common record.Seq, there func(record.ServerID) bool) bool {
	a := ours.entry(identity)
	if theirs == nil { // a client that wrote through one of those servers may have continued there
		return a != nil && a.Gen <= common && there(a.Server)
	}
	b := theirs.entry(identity)
	switch {
	case b == nil:
		return false
	case a == nil:
		return b.Gen > common || b.Attached && there(b.Server)
	case a.Gen == b.Gen && a.Server == b.Server:
		// It attached before the split and, if still attached, continued on the same server.
		return (a.Attached || b.Attached) && there(a.Server)
	case b.Gen <= common:
		return false
	case a.Gen <= common:
		return true
	}
	return a.Token <= b.Token // it wrote on both sides, and only tokens show which was last
}

// Since merges an earlier table from the same side. A client attached in it stays marked as attached, because
// it has been on that side since the split.
func (t *ClientMap) Since(was *ClientMap) {
	for i := range was.Entries {
		a := &was.Entries[i]
		if b := t.entry(a.Identity); a.Attached && b != nil && b.Gen == a.Gen {
			b.Attached = true
		}
	}
}

// entry returns an identity's entry, or nil.
func (t *ClientMap) entry(identity string) *Entry {
	if i, ok := t.find(identity); ok {
		return &t.Entries[i]
	}
	return nil
}
