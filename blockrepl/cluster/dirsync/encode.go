package dirsync

import (
	"encoding/json"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// Comes from: a Request or a Reply that crosses a link. Does: moves the kinds of entries that release 0.4.0 lacks into a
// JSON field of their own. A server of that release ignores the field, but would reject the whole message for an entry
// that it does not know.

// sentRequest and sentReply are the JSON forms of Request and Reply. They embed types without the methods below, so
// that encoding does not recurse.
type (
	sentRequest struct {
		plainRequest
		Newer []directory.Entry `json:"newer,omitempty"`
	}
	sentReply struct {
		plainReply
		Newer []directory.Entry `json:"newer,omitempty"`
	}
	plainRequest Request
	plainReply   Reply
)

// MarshalJSON implements json.Marshaler.
func (q Request) MarshalJSON() ([]byte, error) {
	sent := sentRequest{plainRequest: plainRequest(q)}
	sent.Entries, sent.Newer = splitNewer(q.Entries)
	return json.Marshal(sent)
}

// UnmarshalJSON implements json.Unmarshaler.
func (q *Request) UnmarshalJSON(text []byte) error {
	var sent sentRequest
	err := json.Unmarshal(text, &sent)
	*q = Request(sent.plainRequest)
	q.Entries = append(q.Entries, sent.Newer...)
	return err
}

// MarshalJSON implements json.Marshaler.
func (r Reply) MarshalJSON() ([]byte, error) {
	sent := sentReply{plainReply: plainReply(r)}
	sent.Entries, sent.Newer = splitNewer(r.Entries)
	return json.Marshal(sent)
}

// UnmarshalJSON implements json.Unmarshaler.
func (r *Reply) UnmarshalJSON(text []byte) error {
	var sent sentReply
	err := json.Unmarshal(text, &sent)
	*r = Reply(sent.plainReply)
	r.Entries = append(r.Entries, sent.Newer...)
	return err
}

func splitNewer(entries []directory.Entry) (others, newer []directory.Entry) {
	for _, e := range entries {
		if e.IsAfter040() {
			newer = append(newer, e)
		} else {
			others = append(others, e)
		}
	}
	return others, newer
}
