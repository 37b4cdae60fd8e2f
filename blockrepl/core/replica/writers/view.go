package writers

import "github.com/blockrepl/blockrepl/journal/record"

// A second start of a VM has the same name as the target of its live migration, and a newer token too. They differ in what
// they have read. The target reads no more than the first sector until the source has stopped, but a second start reads
// while the first VM still writes. A client's view is the commit number at its first read of any other sector. If
// another client has written since, the view is outdated, and the master never lets that client attach.

// passWrites advances the client map over the records through seq, all of which change the image.
func (t *ClientMap) passWrites(seq record.Seq) {
	if seq > t.AsOf {
		t.AsOf = seq
		t.Written = seq
	}
}

// HasOutdatedView reports whether another client has written since the client of the attach mark m began to read. last is
// the journal's last record number.
func (t *ClientMap) HasOutdatedView(m *MarkPayload, last record.Seq) bool {
	if m.Takeover || m.OwnToken() == 0 || m.Token == t.Rival(m.Identity, true).OwnToken() { // it has attached, so the writes are its own
		return false
	}
	now := *t
	now.passWrites(last)
	arrival, _ := t.ArrivalOf(m.Identity, m.Token) // it has the view of an earlier connection
	return now.outdates(m.View) || now.outdates(arrival.View)
}

func (t *ClientMap) outdates(view record.Seq) bool { return view != 0 && view < t.Written }
