package relay

import (
	"encoding/json"
	"net/http"
	"net/url"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: relay.go, on a link to a server of 0.4.0. Does: translates the calls that share one path in that release,
// where the field "do" of the body selects the route. Goes to: the link, or the route with the call's own path.
//
// Delete this file together with wire.CanCallByPath.

// envelope describes how release 0.4.0 encodes a group of routes: they share one path, and the JSON field "do" selects
// the route.
type envelope struct {
	prefix string // the common prefix of the routes' current paths; the rest of each path is the value of "do"
	shared string // the path in 0.4.0, in which {name} is the name in the request's field "entry"
	signed bool   // the field "from" names the sender
	// request and answer map a value of "do" to the JSON field that holds the request or the answer. Without an entry,
	// the whole object is the request or the answer.
	request, answer map[string]string
}

var envelopes = []envelope{
	{prefix: "/peer/overcommit/", shared: "/v1/overcommit"},
	{prefix: "/peer/snapshot-group/", shared: "/v1/bookmarks/step"},
	{prefix: "/peer/lifecycle-", shared: "/v1/volumes/{name}/part",
		answer: map[string]string{"withdraw": "born", "image": "no_image", "uses": "uses"}},
	{prefix: "/peer/heal/", shared: "/v1/healer", signed: true,
		request: map[string]string{"report": "query", "drain": "profile", "order": "orders", "level": "moves", "disk": "disk",
			"drain-disk": "disk", "relocate": "disk", "reserve": "room", "release": "room", "claim": "claim"},
		answer: map[string]string{"report": "report", "disk": "disk", "drain-disk": "disk", "relocate": "disk", "claim": "granted"}},
}

// capable is the part of a peer.Link that says which protocol features the peer has.
type capable interface{ Can(wire.Capability) bool }

// translation converts an answer between the current form and that of release 0.4.0.
type translation func(*wire.Answer) *wire.Answer

func unchanged(a *wire.Answer) *wire.Answer { return a }

// wrapFor returns a request in the form that the peer of l serves, and the translation of the peer's answer.
func wrapFor(l capable, self record.ServerID, q *wire.Ask) (*wire.Ask, translation, error) {
	if l.Can(wire.CanCallByPath) {
		return q, unchanged, nil
	}
	for _, e := range envelopes {
		do, found := strings.CutPrefix(q.Path, e.prefix)
		if !found {
			continue
		}
		fields := map[string]json.RawMessage{}
		if field := e.request[do]; field != "" {
			fields[field] = q.Body
		} else if err := json.Unmarshal(q.Body, &fields); err != nil {
			return nil, nil, err
		}
		fields["do"], _ = json.Marshal(do) // a string always encodes
		if e.signed {
			fields["from"], _ = json.Marshal(self.String())
		}
		var entry struct{ Name string }
		_ = json.Unmarshal(fields["entry"], &entry) // only requests to a path with {name} have the field "entry"
		body, err := json.Marshal(fields)
		wrapped := &wire.Ask{Method: q.Method, Path: strings.Replace(e.shared, "{name}", url.PathEscape(entry.Name), 1), Body: body}
		return wrapped, translateAnswer(e.answer[do], takeField), err
	}
	return q, unchanged, nil
}

// unwrapFrom converts a request from a peer of release 0.4.0 to the current form, and returns the translation that
// converts the answer back. Other requests pass unchanged.
func unwrapFrom(l capable, q *wire.Ask) (*wire.Ask, translation) {
	if l.Can(wire.CanCallByPath) || q.Method != http.MethodPost {
		return q, unchanged
	}
	in := newInbound(*q)
	for _, e := range envelopes {
		if _, matches := in.name(e.shared); !matches || in.parameters.Has(Passed) || in.parameters.Has(Sought) {
			continue
		}
		var head struct{ Do string }
		_ = json.Unmarshal(q.Body, &head) // a malformed body selects no route
		own := &wire.Ask{ID: q.ID, Method: q.Method, Path: e.prefix + url.PathEscape(head.Do), Body: q.Body}
		if field := e.request[head.Do]; field != "" {
			own.Body = takeField(q.Body, field)
		}
		return own, translateAnswer(e.answer[head.Do], putField)
	}
	return q, unchanged
}

// translateAnswer applies change to the body of a successful answer, unless field is "".
func translateAnswer(field string, change func(body []byte, field string) []byte) translation {
	return func(a *wire.Answer) *wire.Answer {
		if field == "" || a.Status != http.StatusOK {
			return a
		}
		return &wire.Answer{ID: a.ID, Status: a.Status, Body: change(a.Body, field)}
	}
}

// takeField returns one field of a JSON object, or null if the object lacks it. For a malformed object it returns
// nothing, which no route can decode.
func takeField(object []byte, field string) []byte {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(object, &fields); err != nil {
		return nil
	}
	if fields[field] == nil {
		return []byte("null")
	}
	return fields[field]
}

func putField(value []byte, field string) []byte {
	object, _ := json.Marshal(map[string]json.RawMessage{field: value}) // the value comes from json.Marshal
	return object
}
