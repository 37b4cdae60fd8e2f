package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a command that another server must run, or a request addressed to one. Does: forwards it
// through package relay. Goes to: the caller, with the answering server's name.

// send has another server answer a request, and returns that answer undecoded.
func (d *API) send(ctx context.Context, method string, f operation.Forward, body []byte) (status int, text []byte, err error) {
	status, text, err = d.server.Forward(ctx, f.To, method, f.URI, body)
	if _, lost := errors.AsType[*relay.NoReplyError](err); lost && method != http.MethodGet {
		e := client.CommandError{Text: "the outcome is unknown: " + err.Error() + "; the command may still take effect; the status shows whether it did", Code: client.CodeTimeout}
		if name := operation.InputOf(ctx).Target.Name; name != "" {
			e.Next = finding.Run("status", name).Text
		}
		return 0, nil, &operation.Failure{Status: http.StatusGatewayTimeout, Body: e}
	}
	if err != nil {
		e := client.CommandError{Text: f.Why + err.Error(), Code: client.CodeRefused, Cause: client.CauseUnavailable}
		return 0, nil, &operation.Failure{Status: http.StatusBadGateway, Body: e}
	}
	return status, text, nil
}

// forwardTo forwards a request, and copies the other server's answer to w.
func (d *API) forwardTo(w http.ResponseWriter, r *http.Request, f operation.Forward, body []byte) {
	status, text, err := d.send(r.Context(), r.Method, f, body)
	if err != nil {
		operation.Refuse(w, err)
		return
	}
	if status == http.StatusOK {
		requestOf(r).Outcome.Failure = failureOfStream(requestOf(r).Route, text)
		requestOf(r).finishCommand()
	}
	w.Header().Set("Content-Type", mediaType)
	w.Header().Set(client.ServerHeader, f.To.String())
	w.WriteHeader(status)
	_, _ = w.Write(text) // fails only if the caller has gone
}

// failureOfStream returns the failure in the last line of a restore's progress, or nil.
func failureOfStream(rt *operation.Route, answer []byte) *client.CommandError {
	var last client.RestoreUpdate
	if rt.Answer == operation.TypeOf[client.RestoreUpdate]() {
		answer = bytes.TrimSpace(answer)
		_ = json.Unmarshal(answer[bytes.LastIndexByte(answer, '\n')+1:], &last) // the sender gets the line as it is
	}
	return last.Failure
}

// passOn serves a request addressed to a specific server.
func (d *API) passOn(w http.ResponseWriter, r *http.Request) {
	to, err := record.ParseServerID(r.PathValue("server"))
	var body []byte
	if err == nil {
		body, err = io.ReadAll(http.MaxBytesReader(w, r.Body, operation.BodyMax))
	}
	if err != nil {
		operation.AnswerError(w, http.StatusBadRequest, client.CommandError{Text: err.Error(), Code: client.CodeBadRequest})
		return
	}
	there := passedURL(r)
	q := r.URL.Query()
	q.Set(relay.Passed, d.server.ID().String())
	there.RawQuery = q.Encode()
	d.forwardTo(w, r, operation.Forward{To: to, URI: there.RequestURI()}, body)
}

// passedURL returns the URL, without its query, that a request to /v1/servers/{server}/{path...} has at that server.
func passedURL(r *http.Request) *url.URL {
	return &url.URL{Path: "/v1/" + r.PathValue("path")} // url.URL escapes a question mark in the path.
}

// passOnPattern is the route that passes any request on to a named server. The request needs the rights of the route
// that it has there.
const passOnPattern = "/v1/servers/{server}/{path...}"

func (d *API) passOnRoutes() []operation.Route {
	return []operation.Route{{
		Pattern: passOnPattern, Action: access.ManageServers, Internal: true,
		Summary: "Have a named server answer the request /v1/{path}.",
		Handler: operation.Raw[operation.None, operation.None](d.passOn),
	}}
}
