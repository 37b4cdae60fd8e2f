package writers

import (
	"cmp"

	"github.com/blockrepl/blockrepl/journal/record"
)

// The state of a volume's share, such as iSCSI's persistent reservations, is an entry of the cluster's directory. A copy
// can become the master before that entry has reached its server. So the log records the entry's version, by which every
// master can tell whether it has the newest state.

// ShareState names a version of the state of a volume's share; see sharemeta.ShareState. It is immutable.
type ShareState struct {
	Created int64        `json:"created"` // when the share was created, in ns since 1970
	Epoch   record.Epoch `json:"epoch"`
	Number  uint64       `json:"number"`
}

// Mark returns the mark payload that records s.
func (s ShareState) Mark() Command { return Command{Done: true, ShareState: &s} }

// IsLaterThan reports whether s is a later version than o.
func (s *ShareState) IsLaterThan(o *ShareState) bool {
	return cmp.Or(s.Epoch.Compare(o.Epoch), cmp.Compare(s.Number, o.Number)) > 0
}

// noteShareState ignores an earlier version, because a deposed master forwards its mark to the next one.
func (t *ClientMap) noteShareState(s *ShareState) {
	if was := t.ShareState; was == nil || was.Created != s.Created || s.IsLaterThan(was) {
		t.ShareState = s
	}
}
