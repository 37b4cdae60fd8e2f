package admin

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// Comes from: `disk list` of an operator, whose status has no disks. Does: polls the servers for their disks, and about
// no volume. Goes to: package capacity, which computes the space for new volumes.

func (d *API) offer(r *http.Request) (client.Offer, error) {
	q := r.URL.Query()
	copies, err := strconv.ParseUint(cmp.Or(q.Get("copies"), "0"), 10, 8)
	if err != nil {
		return client.Offer{}, fmt.Errorf("%w: copies %.20q: want a small number", server.ErrBadRequest, q.Get("copies"))
	}
	st := d.PollNamed(r.Context(), client.StatusQuery{Volumes: []string{noVolume}, AllServers: true})
	return capacity.OfferOf(st.Servers, capacity.Wish{Copies: int(copies), Tags: q["tag"], Apart: q.Get("apart")}), nil
}
