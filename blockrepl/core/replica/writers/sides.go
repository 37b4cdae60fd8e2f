package writers

import "github.com/blockrepl/blockrepl/journal/record"

// WroteThere reports whether a client last wrote on the other side of a split brain, and would miss its own writes on
// our side. The two client maps agree through record common. theirs is nil if it has not been received. The function
// there reports whether a server is on the other side.
func WroteThere(identity string, ours, theirs *ClientMap, common record.Seq, there func(record.ServerID) bool) bool {
	a := ours.entry(identity)
	if theirs == nil { // A client that attached before the split, to a server now on the other side, may have continued there.
		return a != nil && a.Gen <= common && there(a.Server)
	}
	b := theirs.entry(identity)
	switch {
	case b == nil:
		return false
	case a == nil:
		return b.Gen > common || b.Attached && there(b.Server)
	case a.Gen == b.Gen && a.Server == b.Server:
		// The client attached before the split and, if still attached, continued on the same server.
		return (a.Attached || b.Attached) && there(a.Server)
	case b.Gen <= common:
		return false
	case a.Gen <= common:
		return true
	}
	return a.Token <= b.Token // the client wrote on both sides, and only its tokens show where it wrote last
}

// Since merges was, an earlier client map from the same side of a split brain, into t. A client that is attached in was
// stays marked as attached, because it has been on that side since the split.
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
