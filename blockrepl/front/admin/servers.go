package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the retire command, and peers that send cluster membership. Does: checks that no volume needs a
// retiring server. Goes to: the server, which stores and propagates the change.

// serverCommands registers the cluster membership endpoints.
func (d *API) serverCommands() {
	d.mux.HandleFunc("POST "+server.JoinedPath, func(w http.ResponseWriter, r *http.Request) {
		var list []datadir.Joined
		err := json.NewDecoder(http.MaxBytesReader(w, r.Body, serverListMax)).Decode(&list)
		if err != nil {
			err = fmt.Errorf("%w: %w", server.ErrBadRequest, err)
		} else {
			err = d.server.MergeJoined(list)
		}
		if err != nil {
			refuse(w, err)
			return
		}
		answer(w, struct{}{})
	})
	d.mux.HandleFunc("POST /v1/retire", func(w http.ResponseWriter, r *http.Request) {
		var q client.RetireRequest
		err := readBody(http.MaxBytesReader(w, r.Body, bodyMax), &q)
		report := client.RetireReport{Server: q.Server}
		if err == nil {
			report.Warning, err = d.retire(r.Context(), &q)
		}
		if err != nil {
			d.opt.Logger.Warn("command refused", "command", "retire", "peer", q.Server, "err", err)
			refuse(w, err)
			return
		}
		answer(w, report)
	})
}

func (d *API) retire(ctx context.Context, q *client.RetireRequest) (warning string, err error) {
	id, err := parseServer(q.Server)
	if err != nil {
		return "", err
	}
	if id == d.server.ID() {
		return "", fmt.Errorf("server %s cannot retire itself: type this on the host of another server, or name one with --host", id)
	}
	survey := d.Survey(ctx, "")
	if err := needed(&survey, id, q.Force); err != nil {
		return "", err
	}
	kept, err := d.checkRemoved(ctx, id, q.Force)
	if err != nil {
		return "", err
	}
	var names []string
	for _, k := range kept {
		names = append(names, k.Name)
	}
	if len(names) > 0 {
		warning = "its disks still hold copies of removed volumes, which a restore will lack: " + strings.Join(names, ", ")
	}
	return warning, d.server.Retire(ctx, id)
}

// needed returns an error if a volume needs the server or, unless force is set, if an unresponsive server
// might have such a volume.
func needed(s *client.ClusterStatus, id record.ServerID, force bool) error {
	name := id.String()
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		if slices.ContainsFunc(v.Roster, func(m client.MemberStatus) bool { return m.Server == name }) {
			return fmt.Errorf("server %s has a part in volume %s: type `blockrepl member remove %s %s` first", id, v.Name, v.Name, id)
		}
	}
	var away []string
	for i := range s.Servers {
		if o := &s.Servers[i]; !o.Answers && o.Server != name {
			away = append(away, o.Server)
		}
	}
	switch {
	case len(away) == 0 || force:
		return nil
	case len(away) == 1:
		return fmt.Errorf("server %s does not answer, and may have volumes together with server %s: start it first; if it is gone for good, add --force", away[0], id)
	}
	return fmt.Errorf("servers %s do not answer, and may have volumes together with server %s: start them first; if they are gone for good, add --force",
		strings.Join(away, ", "), id)
}
