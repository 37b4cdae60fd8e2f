package dirsync

import (
	"encoding/json"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// Comes from: a Request or a Reply that crosses a link. Does: moves the kinds of entries that releases 0.4.0 and 0.5.0
// lack into JSON fields that they lack too. Their servers ignore such a field, but would reject the whole message for an
// entry that they do not know.

// sentRequest and sentReply are the JSON forms of Request and Reply. They embed types without the methods below, so
// that encoding does not recurse.
type (
	sentRequest struct {
		plainRequest
		newerEntries
	}
	sentReply struct {
		plainReply
		newerEntries
	}
	plainRequest Request
	plainReply   Reply
)

// MarshalJSON implements json.Marshaler.
func (q Request) MarshalJSON() ([]byte, error) {
	sent := sentRequest{plainRequest: plainRequest(q)}
	sent.Entries, sent.newerEntries = splitNewer(q.Entries)
	return json.Marshal(sent)
}

// UnmarshalJSON implements json.Unmarshaler.
func (q *Request) UnmarshalJSON(text []byte) error {
	var sent sentRequest
	err := json.Unmarshal(text, &sent)
	*q = Request(sent.plainRequest)
	q.Entries = slices.Concat(q.Entries, sent.Since050, sent.Since060)
	return err
}

// MarshalJSON implements json.Marshaler.
func (r Reply) MarshalJSON() ([]byte, error) {
	sent := sentReply{plainReply: plainReply(r)}
	sent.Entries, sent.newerEntries = splitNewer(r.Entries)
	return json.Marshal(sent)
}

// UnmarshalJSON implements json.Unmarshaler.
func (r *Reply) UnmarshalJSON(text []byte) error {
	var sent sentReply
	err := json.Unmarshal(text, &sent)
	*r = Reply(sent.plainReply)
	r.Entries = slices.Concat(r.Entries, sent.Since050, sent.Since060)
	return err
}

// newerEntries holds the entries of a message that some releases must not see. No later kind needs a further field.
type newerEntries struct {
	Since050 []directory.Entry `json:"newer,omitempty"`
	Since060 []directory.Entry `json:"any_kind,omitempty"`
}

func splitNewer(entries []directory.Entry) (others []directory.Entry, newer newerEntries) {
	for _, e := range entries {
		switch e.Since() {
		case directory.Since040:
			others = append(others, e)
		case directory.Since050:
			newer.Since050 = append(newer.Since050, e)
		default:
			newer.Since060 = append(newer.Since060, e)
		}
	}
	return others, newer
}
