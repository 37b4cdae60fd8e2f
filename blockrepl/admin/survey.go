package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/overview"
	"github.com/blockrepl/blockrepl/blockrepl/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: GET /v1/status?cluster, at any server. Does: has all others report at once, over the
// links between servers, and waits a short time for it. Goes to: package overview, which makes one
// picture of what they say.

// status serves what this server sees, of all its volumes or of one, and with cluster what all do.
func (d *Door) status(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	switch {
	case q.Has("cluster"):
		answer(w, d.Survey(r.Context(), q.Get("detail")))
	case q.Has("volume"):
		st := d.about()
		if v, ok := d.Volume(r.Context(), q.Get("volume")); ok {
			st.Volumes = append(st.Volumes, v)
		}
		answer(w, st)
	default:
		answer(w, d.Status(r.Context()))
	}
}

// Survey asks all servers how they and their volumes are doing. One that does not answer is told as
// such. The volume called detail gets all that the server knows whose word counts for it.
func (d *Door) Survey(ctx context.Context, detail string) client.ClusterStatus {
	select {
	case d.surveys <- struct{}{}:
		defer func() { <-d.surveys }()
	case <-ctx.Done():
	}
	soon, cancel := context.WithTimeout(ctx, surveyWait)
	defer cancel()
	others := d.server.Others()
	own, reports, away := d.ask(soon, others)
	list := append([]overview.Report{}, reports...)
	out := client.ClusterStatus{Status: own, Servers: overview.Servers(list, away), ClusterVolumes: overview.Volumes(own.Server, list)}
	if v := out.ClusterVolume(detail); v != nil {
		v.Detail = d.detail(ctx, &own, v)
	}
	return out
}

// ask has this server and the others report. away are those that did not.
func (d *Door) ask(ctx context.Context, others []record.ServerID) (own client.Status, reports []overview.Report, away []client.ServerStatus) {
	heard, errs := make([]overview.Report, len(others)), make([]error, len(others))
	var all sync.WaitGroup
	for i, id := range others {
		all.Go(func() { heard[i], errs[i] = d.reportOf(ctx, id, "/v1/") })
	}
	own, report := d.report(ctx)
	all.Wait()
	reports = append(reports, report)
	for i, err := range errs {
		if err == nil {
			reports = append(reports, heard[i])
		}
	}
	direct := reports
	for i, id := range others {
		if errs[i] == nil {
			continue
		}
		if by, ok := linked(direct, id); ok {
			if r, err := d.reportOf(ctx, by, "/v1/servers/"+id.String()+"/"); err == nil {
				reports = append(reports, r)
				continue
			}
		}
		away = append(away, d.absent(id, errs[i]))
	}
	return own, reports, away
}

// linked finds another server that has a link to id, where this one has none.
func linked(reports []overview.Report, id record.ServerID) (by record.ServerID, ok bool) {
	for _, r := range reports[1:] {
		for _, l := range r.Server.Links {
			if l.Up && l.Server == id.String() {
				by, err := record.ParseServerID(r.Server.Server)
				return by, err == nil
			}
		}
	}
	return by, false
}

// reportOf asks one server, or through it the one that path names. A version before this has a status only.
func (d *Door) reportOf(ctx context.Context, to record.ServerID, path string) (r overview.Report, err error) {
	code, text, err := d.server.Ask(ctx, to, http.MethodGet, path+"report", nil)
	if err != nil {
		return r, err
	}
	if code == http.StatusNotFound {
		var st client.Status
		if code, text, err = d.server.Ask(ctx, to, http.MethodGet, path+"status", nil); err == nil && code == http.StatusOK {
			err = json.Unmarshal(text, &st)
		}
		r = overview.Of(&st)
	} else if code == http.StatusOK {
		err = json.Unmarshal(text, &r)
	}
	if err == nil && (code != http.StatusOK || r.Server.Server == "") {
		err = fmt.Errorf("server %s answers %d", to, code)
	}
	return r, err
}

// absent says why a server did not report.
func (d *Door) absent(id record.ServerID, err error) client.ServerStatus {
	st := client.ServerStatus{Server: id.String(), Reason: err.Error()}
	if e, ok := errors.AsType[*relay.UnreachableError](err); ok {
		st.Reason, st.Next, st.Linked = e.Why, e.Next, e.Linked
		if trouble, _ := d.server.Link(id); trouble != "" {
			st.Reason = trouble
		}
	} else if errors.Is(err, context.DeadlineExceeded) {
		st.Reason, st.Next = fmt.Sprintf("server %s has a link, but did not answer within %v", id, surveyWait), "see whether its host is overloaded, or a disk there hangs"
	}
	return st
}

// detail asks the server whose word counts for a volume for all that it knows of it; nil when that
// does not answer any more.
func (d *Door) detail(ctx context.Context, own *client.Status, v *client.ClusterVolume) *client.VolumeStatus {
	if v.Server == own.Server {
		return own.Volume(v.Name)
	}
	ctx, cancel := context.WithTimeout(ctx, surveyWait)
	defer cancel()
	id, err := record.ParseServerID(v.Server)
	if err != nil {
		return nil
	}
	code, text, err := d.server.Ask(ctx, id, http.MethodGet, "/v1/status?volume="+url.QueryEscape(v.Name), nil)
	var st client.Status
	if err != nil || code != http.StatusOK || json.Unmarshal(text, &st) != nil {
		return nil
	}
	return st.Volume(v.Name)
}
