package admin

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the table of routes. Does: parses the two moments to compare. Goes to: the volume.

func serveDiff(w http.ResponseWriter, r *http.Request, v *volume.Volume) error {
	q := r.URL.Query()
	off, err := strconv.ParseInt(cmp.Or(q.Get("off"), "0"), 10, 64)
	if err != nil || q.Get("from") == "" {
		return fmt.Errorf("%w: want the parameters from (a snapshot) and off (an offset in bytes)", server.ErrBadRequest)
	}
	report, err := v.PointInTime().Diff(r.Context(), q.Get("from"), q.Get("to"), off)
	if err != nil {
		return err
	}
	operation.Answer(w, report)
	return nil
}
