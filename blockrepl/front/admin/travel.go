package admin

import (
	"context"
	"fmt"
	"net/http"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/blockrepl/volume/travel"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the servers that fetch snapshots, the status, and member remove. Does: passes each to package travel.
// Goes to: their answers.

func (d *API) travelRoutes() {
	// Unlike query, it searches neither for the volume nor for advice: servers repeat these requests.
	route := func(method, what string, do func(http.ResponseWriter, *http.Request, *travel.Keeper) error) {
		d.mux.HandleFunc(method+" /v1/volumes/{name}/"+what, func(w http.ResponseWriter, r *http.Request) {
			v, err := d.mustBeLocal(targetOf(r))
			if err == nil {
				err = do(w, r, v.Keeper())
			}
			if err != nil {
				refuse(w, err)
			}
		})
	}
	route(http.MethodGet, travel.ReportRoute, snapshotReport)
	route(http.MethodPost, travel.PageRoute, snapshotPage)
}

func snapshotReport(w http.ResponseWriter, r *http.Request, k *travel.Keeper) error {
	reach, err := strconv.ParseUint(r.URL.Query().Get(travel.ReachParameter), 10, 64)
	if err != nil {
		return fmt.Errorf("%w: want %s, a number", server.ErrBadRequest, travel.ReachParameter)
	}
	report, err := k.Report(r.Context(), record.Seq(reach))
	if err == nil {
		answer(w, report)
	}
	return err
}

func snapshotPage(w http.ResponseWriter, r *http.Request, k *travel.Keeper) error {
	var q travel.Query
	if err := readBody(http.MaxBytesReader(w, r.Body, bodyMax), &q); err != nil {
		return err
	}
	page, err := k.Serve(r.Context(), &q)
	if err == nil {
		w.Header().Set("Content-Type", "application/octet-stream")
		_, _ = w.Write(page) // fails only if the caller has gone
	}
	return err
}

// snapshots reports the named snapshots that this server lacks. Those of a server that is being resynced are on
// their way, like its image.
func (t *diagnosis) snapshots(found []travel.Finding) {
	if t.State != client.StateHealthy && t.State != client.StateDegraded {
		return
	}
	for _, f := range found {
		next := ""
		if f.Next != "" {
			t.State, next = client.StateDegraded, t.say.Text(f.NextAt+"%s", f.Next)
		}
		t.add(t.say.Text(f.WhyAt+"%s", f.Why), next)
	}
}

// checkSnapshots refuses to take away the last copy that has a snapshot. With accept, or if that copy does not answer,
// it returns a warning instead. accept does not cover a held snapshot, which only a command that names it removes.
// Role 0 removes the server.
func checkSnapshots(ctx context.Context, v *volume.Volume, id record.ServerID, role roster.Role, accept bool) (warning string, err error) {
	status, err := v.StatusSoon(ctx)
	m, member := status.Config.Member(id)
	if err != nil || !status.Serving || !member || id == status.Self || m.Role == roster.Witness || role != 0 && role != roster.Witness {
		return "", err
	}
	switch lost, held, sure := v.Keeper().LostWithout(ctx, id); {
	case lost == "":
		return "", nil
	case !sure:
		return fmt.Sprintf("%s may be the last server with the content of %s", id, lost), nil
	case held != "":
		return "", fmt.Errorf("%w: only %s has the content of the held %s; wait until `blockrepl bookmark list %s` shows another server, or give it up first: blockrepl bookmark remove %[4]s NAME",
			replica.ErrRefused, id, held, v.Name())
	case accept:
		return fmt.Sprintf("this loses %s, whose content no other copy has", lost), nil
	default:
		return "", fmt.Errorf("%w: only %s has the content of %s; wait until `blockrepl bookmark list %s` shows another server, or add --yes to accept the loss",
			replica.ErrRefused, id, lost, v.Name())
	}
}
