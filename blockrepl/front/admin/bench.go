package admin

import "github.com/blockrepl/blockrepl/blockrepl/front/bench"

// benchCommands registers the HTTP handlers for the requests of `blockrepl bench`.
func (d *API) benchCommands() {
	service := bench.New(d.server)
	d.mux.HandleFunc("POST /v1/bench", commandHere(d, "bench", service.Server))
	command(d, "bench", service.Volume)
}
