package docker

import (
	"context"
	"encoding/json"
	"io"
	"net/http"

	"github.com/docker/go-plugins-helpers/sdk"
	"github.com/docker/go-plugins-helpers/volume"
)

// bodyMax bounds a request, in bytes.
const bodyMax = 1 << 20

// routes returns the handler of Docker's volume protocol. The plugin does not use the handler of Docker's package
// volume, because that one hides that the caller has hung up, and a mount that completes after a hang-up would never be
// unmounted.
func (p *plugin) routes() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/Plugin.Activate", constant(map[string][]string{"Implements": {"VolumeDriver"}}))
	mux.Handle("/VolumeDriver.Capabilities", constant(volume.CapabilitiesResponse{Capabilities: volume.Capability{Scope: "global"}}))
	mux.Handle("/VolumeDriver.List", query(p.List))
	mux.Handle("/VolumeDriver.Get", query(p.Get))
	mux.Handle("/VolumeDriver.Path", query(p.Path))
	mux.Handle("/VolumeDriver.Mount", query(p.Mount))
	mux.Handle("/VolumeDriver.Unmount", command(p.Unmount))
	mux.Handle("/VolumeDriver.Create", command(p.Create))
	mux.Handle("/VolumeDriver.Remove", command(p.Remove))
	return mux
}

func constant(answer any) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { sdk.EncodeResponse(w, answer, false) }
}

// command serves a request without a result. It runs to its end even if the caller hangs up, so that Podman's
// short timeout leaves no volume half made.
func command[Q any](run func(context.Context, *Q) error) http.HandlerFunc {
	return query(func(ctx context.Context, q *Q) (struct{}, error) {
		return struct{}{}, run(context.WithoutCancel(ctx), q)
	})
}

// query serves a request whose context ends when the caller hangs up.
func query[Q, A any](run func(context.Context, *Q) (A, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var q Q
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyMax)) // net/http sees a hang-up only after the body's end
		if err == nil && len(body) > 0 {
			err = json.Unmarshal(body, &q)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		} else if answer, err := run(r.Context(), &q); err != nil {
			sdk.EncodeResponse(w, volume.NewErrorResponse(err.Error()), true)
		} else {
			sdk.EncodeResponse(w, answer, false)
		}
	}
}
