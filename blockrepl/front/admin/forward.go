package admin

import (
	"errors"
	"io"
	"net/http"
	"net/url"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a command that another server must run, or a request addressed to one. Does: forwards it
// through package relay. Goes to: the caller, with the answering server's name.

// elsewhere returns the server to which err redirects the request, or zero.
func elsewhere(r *http.Request, err error) record.ServerID {
	if e, ok := errors.AsType[*replica.ElsewhereError](err); ok && !r.URL.Query().Has(relay.Passed) {
		return e.Server
	}
	return record.ServerID{}
}

// forwardToHolder forwards the request to a peer that has the volume, if this server lacks the volume. It reports
// whether it has forwarded the request. param is relay.Passed, or relay.Sought if the peer may forward the request once
// more.
func (d *API) forwardToHolder(w http.ResponseWriter, r *http.Request, param string, body []byte) bool {
	t := targetOf(r)
	q := r.URL.Query()
	if d.isLocal(t) || q.Has(relay.Passed) || q.Has(relay.Sought) {
		return false
	}
	to, ok := d.holder(r.Context(), t, false)
	if ok {
		q.Set(param, d.server.ID().String())
		if t.named {
			q.Set(client.UUIDParameter, t.id.String())
		}
		d.forwardTo(w, r, to, r.URL.EscapedPath()+"?"+q.Encode(), body, "")
	}
	return ok
}

// forwardTo forwards a request to server to, and copies that server's answer to w. why prefixes the error if the server is
// unreachable.
func (d *API) forwardTo(w http.ResponseWriter, r *http.Request, to record.ServerID, path string, body []byte, why string) {
	status, text, err := d.server.Forward(r.Context(), to, r.Method, path, body)
	if _, lost := errors.AsType[*relay.NoReplyError](err); lost && r.Method != http.MethodGet {
		e := client.CommandError{Text: "the outcome is unknown: " + err.Error() + "; the command may still take effect; the status shows whether it did", Code: client.CodeTimeout}
		if name := r.PathValue("name"); name != "" {
			e.Next = "blockrepl status " + name
		}
		answerError(w, http.StatusGatewayTimeout, e)
		return
	}
	if err != nil {
		answerError(w, http.StatusBadGateway, client.CommandError{Text: why + err.Error(), Code: client.CodeRefused})
		return
	}
	noteForwardedFailure(requestOf(r), status, text)
	w.Header().Set("Content-Type", mediaType)
	w.Header().Set(client.ServerHeader, to.String())
	w.WriteHeader(status)
	_, _ = w.Write(text) // fails only if the caller has gone
}

// named serves a request addressed to a specific server.
func (d *API) named(w http.ResponseWriter, r *http.Request) {
	to, err := record.ParseServerID(r.PathValue("server"))
	var body []byte
	if err == nil {
		body, err = io.ReadAll(http.MaxBytesReader(w, r.Body, bodyMax))
	}
	if err != nil {
		answerError(w, http.StatusBadRequest, client.CommandError{Text: err.Error(), Code: client.CodeBadRequest})
		return
	}
	there := passedURL(r)
	q := r.URL.Query()
	q.Set(relay.Passed, d.server.ID().String())
	there.RawQuery = q.Encode()
	d.forwardTo(w, r, to, there.RequestURI(), body, "")
}

// passedURL returns the URL, without its query, that a request to /v1/servers/{server}/{path...} has at that server.
func passedURL(r *http.Request) *url.URL {
	return &url.URL{Path: "/v1/" + r.PathValue("path")} // url.URL escapes a question mark in the path.
}
