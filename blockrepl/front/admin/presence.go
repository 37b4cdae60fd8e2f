package admin

import (
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// presence serves GET /v1/volumes/{name}/presence?uuid=.
func (d *API) presence(w http.ResponseWriter, r *http.Request) {
	t := targetOf(r)
	p := d.server.Lifecycle().Presence(r.Context(), t.name, t.id)
	answer(w, client.Presence{Gone: p.Gone, Silent: names(p.Silent)})
}
