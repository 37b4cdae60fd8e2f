package dirsync

import (
	"encoding/json"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// Comes from: a Request or a Reply of a server of 0.6.0, which sends some kinds of entries in two further JSON fields.
// Does: appends those entries to the others. Such a server reads every kind in the field "entries".

type furtherEntries struct {
	Newer   []directory.Entry `json:"newer"`
	AnyKind []directory.Entry `json:"any_kind"`
}

// UnmarshalJSON implements json.Unmarshaler.
func (q *Request) UnmarshalJSON(text []byte) error {
	type plain Request // lacks this method, so that decoding does not recurse
	var sent struct {
		plain
		furtherEntries
	}
	err := json.Unmarshal(text, &sent)
	*q = Request(sent.plain)
	q.Entries = slices.Concat(q.Entries, sent.Newer, sent.AnyKind)
	return err
}

// UnmarshalJSON implements json.Unmarshaler.
func (r *Reply) UnmarshalJSON(text []byte) error {
	type plain Reply
	var sent struct {
		plain
		furtherEntries
	}
	err := json.Unmarshal(text, &sent)
	*r = Reply(sent.plain)
	r.Entries = slices.Concat(r.Entries, sent.Newer, sent.AnyKind)
	return err
}
