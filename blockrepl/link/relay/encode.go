package relay

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: route.go. Does: turns calls into requests, and back. Goes to: a wire.Ask and its wire.Answer.
//
//	POST PATH?uuid=ID   the request is the body, as JSON
//	GET PATH?uuid=ID&…  the request's JSON fields are parameters, so each must be a string; a url.Values goes as it is
//
// The parameters in a route's Path are always sent, and a request matches the route only if it has them.

// Bytes is the type of a request or an answer that is not JSON.
type Bytes []byte

// Flag is a field of a query whose parameter has no value. Its tag needs omitzero.
type Flag bool

// MarshalText returns no text.
func (Flag) MarshalText() ([]byte, error) { return nil, nil }

// UnmarshalText sets the flag.
func (f *Flag) UnmarshalText([]byte) error {
	*f = true
	return nil
}

// These URL parameters mark an operator's request that a server has forwarded. Such a request goes to the admin
// handler, never to a Route.
const (
	Passed = "passed" // the receiver must not forward the request again
	Sought = "sought" // the receiver has the volume, and may forward the request once more, to the master
)

// splitPath returns the parts of a route's Path.
func splitPath(declared string) (method, path string, fixed url.Values) {
	path, query := strings.CutPrefix(declared, "GET ")
	path, parameters, _ := strings.Cut(path, "?")
	fixed, _ = url.ParseQuery(parameters) // a route's Path is a constant, so it always parses
	if query {
		return http.MethodGet, path, fixed
	}
	return http.MethodPost, path, fixed
}

// untyped is a Route without its types. Go compiles the methods of a Route again for each route, in each package that
// sees the route, so the code that needs no types is kept out of those methods.
type untyped Route[None, None]

func (rt untyped) encodeRequest(q any) (*wire.Ask, error) {
	method, path, parameters := splitPath(rt.Path)
	if !rt.volume.ID.IsZero() {
		parameters.Set(client.UUIDParameter, rt.volume.ID.String())
	}
	var err error
	body, raw := q.(Bytes)
	if !raw {
		body, err = json.Marshal(q)
	}
	switch values, asIs := q.(url.Values); {
	case err != nil, raw, method == http.MethodPost:
	case asIs:
		maps.Copy(parameters, values)
	case rt.Parameter != "":
		parameters.Set(rt.Parameter, string(body))
	default:
		var fields map[string]string
		err = json.Unmarshal(body, &fields)
		for key, value := range fields {
			parameters.Set(key, value)
		}
	}
	ask := &wire.Ask{Method: method, Path: strings.Replace(path, "{name}", url.PathEscape(rt.volume.Name), 1)}
	if len(parameters) > 0 {
		ask.Path += "?" + parameters.Encode()
	}
	if method == http.MethodPost {
		ask.Body = body
	}
	return ask, err
}

// decodeRequest stores the request in the value that q points to.
func (rt untyped) decodeRequest(in *inbound, q any) error {
	if raw, ok := q.(*Bytes); ok {
		*raw = in.Body
		return nil
	}
	switch values, asIs := q.(*url.Values); {
	case in.Method == http.MethodPost:
		return json.Unmarshal(in.Body, q)
	case asIs:
		*values = in.parameters
		return nil
	case rt.Parameter != "":
		return json.Unmarshal([]byte(in.parameters.Get(rt.Parameter)), q)
	}
	fields := map[string]string{}
	for key := range in.parameters {
		fields[key] = in.parameters.Get(key)
	}
	text, _ := json.Marshal(fields) // a map of strings always encodes
	return json.Unmarshal(text, q)
}

func encodeAnswer(a any) ([]byte, error) {
	if raw, ok := a.(Bytes); ok {
		return raw, nil
	}
	return json.Marshal(a)
}

// decodeReply stores the answer in the value that a points to.
func decodeReply(from record.ServerID, reply *wire.Answer, a any) error {
	if reply.Status != http.StatusOK {
		return refusal(from, reply)
	}
	if raw, ok := a.(*Bytes); ok {
		*raw = reply.Body
	} else if err := json.Unmarshal(reply.Body, a); err != nil {
		return &UnknownError{Text: fmt.Sprintf("decode the answer of server %s: %v", from, err)}
	}
	return nil
}

// inbound is a peer's request: a call, or an operator's request that the peer has forwarded.
type inbound struct {
	wire.Ask
	path       string // escaped, without the parameters
	parameters url.Values
}

func newInbound(q wire.Ask) *inbound {
	path, query, _ := strings.Cut(q.Path, "?")
	parameters, _ := url.ParseQuery(query) // ParseQuery skips malformed parameters
	return &inbound{Ask: q, path: path, parameters: parameters}
}

// calls reports whether the request matches the method, the path and the fixed parameters of h's route, and is not a
// forwarded operator's request.
func (in *inbound) calls(h *handler) bool {
	if _, ok := in.name(h.path); !ok || in.parameters.Has(Passed) || in.parameters.Has(Sought) {
		return false
	}
	method, _, fixed := splitPath(h.path)
	for key := range fixed {
		if !in.parameters.Has(key) {
			return false
		}
	}
	return method == in.Method
}

// name reports whether the request has a route's path, and returns the escaped value of {name}.
func (in *inbound) name(declared string) (name string, ok bool) {
	path, _, _ := strings.Cut(strings.TrimPrefix(declared, "GET "), "?")
	before, after, named := strings.Cut(path, "{name}")
	if !named {
		return "", path == in.path
	}
	name, begins := strings.CutPrefix(in.path, before)
	name, ends := strings.CutSuffix(name, after)
	return name, begins && ends && name != "" && !strings.Contains(name, "/")
}

// volume returns the volume that a call of a route is about. A malformed uuid must not fall back to the name.
func (in *inbound) volume(declared string) (v Volume, err error) {
	escaped, _ := in.name(declared)
	v.Name, err = url.PathUnescape(escaped)
	if text := in.parameters.Get(client.UUIDParameter); text != "" {
		err = cmp.Or(err, v.ID.UnmarshalText([]byte(text)))
	}
	return v, err
}
