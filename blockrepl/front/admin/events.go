package admin

import (
	"context"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// Events returns the events stored on all servers, as far as the identity in ctx may see them.
func (d *API) Events(ctx context.Context, q client.EventQuery) (client.EventLog, error) {
	return d.viewOf(ctx).eventLog(d.server.EventLog(ctx, &q, false)), nil
}

// eventLog serves the events of all servers, or only the local ones if the request has the parameter "here"
// or was forwarded.
func (d *API) eventLog(w http.ResponseWriter, r *http.Request) {
	params := r.URL.Query()
	q, err := client.ParseEventQuery(params)
	if err != nil {
		operation.AnswerError(w, http.StatusBadRequest, client.CommandError{Text: err.Error(), Code: client.CodeBadRequest})
		return
	}
	all := d.server.EventLog(r.Context(), &q, params.Has("here") || params.Has(relay.Passed))
	operation.Answer(w, d.viewOf(r.Context()).eventLog(all))
}
