package admin

import (
	"errors"
	"io"
	"net/http"
	"net/url"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/relay"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a command that another server must carry out, or a request for a named server. Does: has
// that server answer, over the link between the two. Goes to: whoever asked, with the server's name.

const (
	// passed marks a request that came from another server: it goes no further.
	passed = "passed"
	// sought marks one that came to a server because that has the volume: it may go on to the master.
	sought = "sought"
)

// elsewhere gives the server that must carry out what failed with err, zero when it is this one.
func elsewhere(r *http.Request, err error) record.ServerID {
	if e, ok := errors.AsType[*replica.ElsewhereError](err); ok && !r.URL.Query().Has(passed) {
		return e.Server
	}
	return record.ServerID{}
}

// seek has another server answer where this one takes no part in the volume. False: nobody else has it either.
func (d *Door) seek(w http.ResponseWriter, r *http.Request, mark string, body []byte) bool {
	name, q := r.PathValue("name"), r.URL.Query()
	if d.server.Volume(name) != nil || q.Has(passed) || q.Has(sought) {
		return false
	}
	to, ok := d.server.Lives().Holder(r.Context(), name, false)
	if ok {
		q.Set(mark, d.server.ID().String())
		d.pass(w, r, to, r.URL.EscapedPath()+"?"+q.Encode(), body, "")
	}
	return ok
}

// pass has server to answer. why is the refusal that is given when it cannot be asked.
func (d *Door) pass(w http.ResponseWriter, r *http.Request, to record.ServerID, path string, body []byte, why string) {
	status, text, err := d.server.AskLong(r.Context(), to, r.Method, path, body)
	if _, lost := errors.AsType[*relay.NoReplyError](err); lost && r.Method != http.MethodGet {
		e := client.CommandError{Text: err.Error() + "; the command may still take effect", Code: client.CodeTimeout}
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
	w.Header().Set("Content-Type", mediaType)
	w.Header().Set(client.ServerHeader, to.String())
	w.WriteHeader(status)
	_, _ = w.Write(text) // an error means that the asker has gone
}

// named serves what is asked of a server by its name.
func (d *Door) named(w http.ResponseWriter, r *http.Request) {
	to, err := record.ParseServerID(r.PathValue("server"))
	var body []byte
	if err == nil {
		body, err = io.ReadAll(http.MaxBytesReader(w, r.Body, bodyMax))
	}
	if err != nil {
		answerError(w, http.StatusBadRequest, client.CommandError{Text: err.Error(), Code: client.CodeBadRequest})
		return
	}
	q := r.URL.Query()
	q.Set(passed, d.server.ID().String())
	there := url.URL{Path: "/v1/" + r.PathValue("path"), RawQuery: q.Encode()} // a question mark in the path stays one there
	d.pass(w, r, to, there.RequestURI(), body, "")
}
