package admin

import (
	"context"
	"net/http"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/group"
)

// Comes from: the snapshot command with several volumes. Does: validates
// the request. Goes to: package group.

// groupCommands registers the handlers.
func (d *API) groupCommands() {
	groups := group.New(d.server, d.opt.Logger)
	d.mux.HandleFunc("POST /v1/bookmarks", func(w http.ResponseWriter, r *http.Request) {
		var q client.GroupBookmarkRequest
		var report client.GroupBookmarkReport
		err := readBody(http.MaxBytesReader(w, r.Body, bodyMax), &q)
		if err == nil {
			report, err = groupSnapshot(r.Context(), groups, &q)
		}
		log := d.opt.Logger.With("command", "bookmark", "volumes", strings.Join(q.Volumes, " "))
		if err != nil {
			log.Warn("command refused", "err", err)
			refuse(w, err)
			return
		}
		if !q.DryRun {
			log.Info("command done", "held_seconds", report.HeldSeconds)
		}
		answer(w, report)
	})
	groups.Serve(func(a group.Attempt) error {
		return checkSnapshot(client.BookmarkRequest{Name: a.Name, KeepSeconds: a.KeepSeconds})
	})
}

func groupSnapshot(ctx context.Context, groups *group.Service, q *client.GroupBookmarkRequest) (none client.GroupBookmarkReport, err error) {
	if err := checkSnapshot(client.BookmarkRequest{Name: q.Name, KeepSeconds: q.KeepSeconds, Remove: q.Remove, Hold: q.Hold}); err != nil {
		return none, err
	}
	if err := group.CheckVolumes(q.Volumes); err != nil {
		return none, err
	}
	if q.Remove {
		return groups.Remove(ctx, q)
	}
	return groups.Take(ctx, q)
}
