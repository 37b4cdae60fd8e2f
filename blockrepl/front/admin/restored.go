package admin

import (
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/front/refill"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func serveRestored(w http.ResponseWriter, r *http.Request, v *volume.Volume) error {
	has, err := refill.Restored(r.Context(), v)
	if err == nil {
		answer(w, has)
	}
	return err
}
