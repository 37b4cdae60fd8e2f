package admin

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"reflect"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// Comes from: gate.go, with an admitted request. Does: decodes it, runs its operation, and answers. Goes to: the
// client, or forward.go.

// byProgram returns the Handler of a route that the program serves; see API.Handle.
func byProgram[Body, Answer any]() operation.Handler { return operation.Raw[Body, Answer](nil) }

// get returns the Handler of a query that the receiving server answers itself.
func get[Answer any](do func(*http.Request) (Answer, error)) operation.Handler {
	return operation.Raw[operation.None, Answer](func(w http.ResponseWriter, r *http.Request) {
		found, err := do(r)
		operation.AnswerOrRefuse(w, found, err)
	})
}

// Serve answers an admitted request with h. It implements operation.Front.
func (d *API) Serve(w http.ResponseWriter, r *http.Request, h operation.Handler) {
	in := operation.InputOf(r.Context())
	var body []byte
	if h.Request != nil {
		var err error
		body, err = io.ReadAll(http.MaxBytesReader(w, r.Body, operation.BodyMax))
		if err != nil {
			operation.Refuse(w, fmt.Errorf("%w: %w", server.ErrBadRequest, err))
			return
		}
		in.Body = reflect.New(h.Request).Interface()
		in.Undecoded = operation.ReadBody(bytes.NewReader(body), in.Body)
	}
	result, err := h.Run(r.Context(), in)
	if err != nil {
		operation.Refuse(w, err)
		return
	}
	switch result := result.(type) {
	case operation.Forward:
		d.forwardTo(w, r, result, body)
	case operation.None: // there is no body, or the handler has written it
	default:
		if to := requestOf(r).passedTo.Load(); to != nil {
			w.Header().Set(client.ServerHeader, to.String())
		}
		requestOf(r).finishCommand()
		operation.Answer(w, result)
	}
}

// finishCommand runs the Handler.Finish of a request that has succeeded.
func (q *Request) finishCommand() {
	if finish := q.input.Route.Finish; finish != nil && q.Body != nil && !q.DryRun && q.ForwardedBy.IsZero() {
		finish(q.input)
	}
}
