package admin

import (
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// presence serves GET /v1/volumes/{name}/presence?uuid=.
func (d *API) presence(w http.ResponseWriter, r *http.Request) {
	var id record.VolumeID
	if text := r.URL.Query().Get("uuid"); text != "" {
		if err := id.UnmarshalText([]byte(text)); err != nil {
			answerError(w, http.StatusBadRequest, client.CommandError{Code: client.CodeBadRequest, Text: "uuid: " + err.Error()})
			return
		}
	}
	p := d.server.Lifecycle().Presence(r.Context(), r.PathValue("name"), id)
	answer(w, client.Presence{Gone: p.Gone, Silent: names(p.Silent)})
}
