package admin

import (
	"context"
	"net/http"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: api.go and report.go. Does: serves the commands for standbys, and adds their state to the status. Goes
// to: package standby.

func (d *API) standbyCommands() {
	serveAnywhere(d, client.FollowPath, "backup follow", d.standby.Follow)
	serveAnywhere(d, client.ActivatePath, "backup activate", d.standby.Activate)
}

// serveAnywhere serves a command that concerns no single volume.
func serveAnywhere[Request, Report any](d *API, path, what string, do func(context.Context, Request) (Report, error)) {
	d.mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
		var q Request
		var report Report
		err := readBody(http.MaxBytesReader(w, r.Body, bodyMax), &q)
		if err == nil {
			report, err = do(r.Context(), q)
		}
		if err != nil {
			d.opt.Logger.Warn("command refused", "command", what, "err", err)
		}
		answerOrRefuse(w, report, err)
	})
}

// unlessStandby refuses an operator's command for a standby.
func unlessStandby[Request, Report any](do func(context.Context, *volume.Volume, Request) (Report, error)) func(context.Context, *volume.Volume, Request) (Report, error) {
	return func(ctx context.Context, v *volume.Volume, q Request) (none Report, err error) {
		if err := v.CheckNoStandby(); err != nil {
			return none, err
		}
		return do(ctx, v, q)
	}
}

// addStandby completes a volume's status, and its words for other servers.
func (d *API) addStandby(v *volume.Volume, st *client.VolumeStatus, away *overview.Words) {
	status, why, next := d.standby.Status(v)
	st.Standby = status
	if len(why) == 0 {
		return
	}
	st.Reason, away.Seen = strings.TrimPrefix(st.Reason+"; "+strings.Join(why, "; "), "; "), append(away.Seen, why...)
	if st.Next == "" {
		st.Next, away.Next = next, next
	}
}
