package relay

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: any code that needs something from another server. Does: encodes the request, and decodes the
// answer or the refusal. Goes to: relay.go and long.go, which carry the bytes.

// Bytes is the type of an answer that is not JSON.
type Bytes []byte

// Get sends a query to a server, possibly this one, and returns its answer. Errors have these types:
//
//	*client.CommandError   the server refused
//	*UnsupportedError      the server lacks the route
//	*UnreachableError      the request was not sent
//	*NoReplyError          the request was sent, and its outcome is unknown
func Get[Answer any](ctx context.Context, r *Relay, to record.ServerID, path string) (Answer, error) {
	return call[Answer](ctx, r.Ask, to, http.MethodGet, path, nil)
}

// Post is like Get, for a command. The server finishes the command even if ctx ends first.
func Post[Answer any](ctx context.Context, r *Relay, to record.ServerID, path string, request any) (Answer, error) {
	return call[Answer](ctx, r.Ask, to, http.MethodPost, path, request)
}

// PostLong is like Post, but has no time limit, and cancels the command when ctx ends.
func PostLong[Answer any](ctx context.Context, r *Relay, to record.ServerID, path string, request any) (Answer, error) {
	return call[Answer](ctx, r.AskLong, to, http.MethodPost, path, request)
}

// transport is Relay.Ask or Relay.AskLong.
type transport func(ctx context.Context, to record.ServerID, method, path string, body []byte) (int, []byte, error)

func call[Answer any](ctx context.Context, send transport, to record.ServerID, method, path string, request any) (answer Answer, err error) {
	var body []byte
	if request != nil {
		if body, err = json.Marshal(request); err != nil {
			return answer, fmt.Errorf("encode request: %w", err)
		}
	}
	status, body, err := send(ctx, to, method, path, body)
	if err != nil {
		return answer, err
	}
	if status != http.StatusOK {
		return answer, refusal(to, status, body)
	}
	if raw, ok := any(&answer).(*Bytes); ok {
		*raw = body
	} else if err := json.Unmarshal(body, &answer); err != nil {
		return answer, fmt.Errorf("decode the answer of server %s: %w", to, err)
	}
	return answer, nil
}

// refusal decodes an unsuccessful answer. Handlers always refuse in JSON; the router does not.
func refusal(from record.ServerID, status int, body []byte) error {
	e := new(client.CommandError)
	switch {
	case json.Unmarshal(body, e) == nil && e.Text != "":
		return e
	case status == http.StatusNotFound || status == http.StatusMethodNotAllowed:
		return &UnsupportedError{from}
	}
	return &client.CommandError{Text: fmt.Sprintf("server %s answered with status %d", from, status)}
}

// UnsupportedError means that a server predates the request's route.
type UnsupportedError struct{ Server record.ServerID }

func (e *UnsupportedError) Error() string {
	return fmt.Sprintf("server %s runs an older version, which lacks this request: upgrade it", e.Server)
}

// VolumePath returns the path of a request about a volume; what may include a query. Unless id is zero, the
// request reaches that volume or none, even if the name has passed to another. Servers of 0.2.0 ignore id.
func VolumePath(name string, id record.VolumeID, what string) string {
	path := "/v1/volumes/" + url.PathEscape(name) + "/" + what
	if id.IsZero() {
		return path
	}
	return withParameter(path, client.UUIDParameter+"="+id.String())
}
