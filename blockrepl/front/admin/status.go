package admin

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
	"github.com/blockrepl/blockrepl/blockrepl/report/status"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: GET /v1/status and GET /v1/volumes. Does: asks package status, and keeps what the sender may see. Goes
// to: the client, or the page.

// serveStatus serves the local status of one or all volumes. With the parameter "cluster" it polls the other servers, and
// serves the cluster's status.
func (d *API) serveStatus(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	view := d.viewOf(r.Context())
	switch {
	case q.Has("cluster") && q.Has(client.OnlyParameter):
		keys, err := parseKeys(q)
		if err != nil {
			operation.Refuse(w, err)
			return
		}
		named := client.StatusQuery{Volumes: view.keys(keys), Detail: q.Get("detail"), AllServers: q.Has(client.AllServersParameter)}
		operation.Answer(w, withFindings(view.cluster(d.PollNamed(r.Context(), named))))
	case q.Has("cluster"):
		operation.Answer(w, withFindings(view.cluster(d.PollAll(r.Context(), q.Get("detail")))))
	case q.Has("volume"):
		operation.Answer(w, withLocalFindings(view.status(d.StatusOf(r.Context(), volume.StatusQuery{Volume: q.Get("volume"), Space: relay.Flag(q.Has("space"))}))))
	default:
		operation.Answer(w, withLocalFindings(view.status(d.Status(r.Context()))))
	}
}

func (d *API) serveList(w http.ResponseWriter, r *http.Request) {
	view := d.viewOf(r.Context())
	switch q := r.URL.Query(); {
	case q.Has(client.GroupParameter):
		list, err := d.ListGroup(r.Context(), q.Get(client.GroupParameter), view.Scope)
		if err != nil {
			operation.Refuse(w, err)
			return
		}
		operation.Answer(w, view.list(list))
	case q.Has(client.OnlyParameter):
		keys, err := parseKeys(q)
		if err != nil {
			operation.Refuse(w, err)
			return
		}
		operation.Answer(w, d.VisibleVolumes(r.Context(), keys...))
	case q.Has(client.LimitParameter) || q.Has(client.AfterParameter) || q.Has(client.NameParameter):
		page, err := status.ParsePage(q, view.Scope)
		if err != nil {
			operation.Refuse(w, err)
			return
		}
		operation.Answer(w, view.list(d.ListPage(r.Context(), &page)))
	default:
		operation.Answer(w, view.list(d.List(r.Context(), q.Has("here"))))
	}
}

// VisibleVolumes implements operation.Front.
func (d *API) VisibleVolumes(ctx context.Context, keys ...string) client.VolumeList {
	view := d.viewOf(ctx)
	return view.list(d.ListNamed(ctx, view.keys(keys)))
}

// VisibleStatus implements operation.Front.
func (d *API) VisibleStatus(ctx context.Context, q client.StatusQuery) client.ClusterStatus {
	if len(q.Volumes) == 0 {
		return d.viewOf(ctx).cluster(d.PollAll(ctx, q.Detail))
	}
	view := d.viewOf(ctx)
	q.Volumes = view.keys(q.Volumes)
	return view.cluster(d.PollNamed(ctx, q))
}

// parseKeys returns the names and uuids in the parameter "only".
func parseKeys(parameters url.Values) ([]string, error) {
	keys := strings.FieldsFunc(parameters.Get(client.OnlyParameter), func(r rune) bool { return r == ',' })
	if len(keys) > client.PageMax {
		return nil, fmt.Errorf("%w: the request names %d volumes, and at most %d are allowed", server.ErrBadRequest, len(keys), client.PageMax)
	}
	return keys, nil
}

func withFindings(s client.ClusterStatus) client.ClusterStatus {
	s.Findings = concern.Of(&s)
	return s
}

func withLocalFindings(s client.Status) client.Status {
	return withFindings(client.ClusterStatus{Status: s}).Status
}

// pageSource is the API as the page sees it: its PollStatus shows only what the identity in ctx may see.
type pageSource struct{ *API }

func (d pageSource) PollStatus(ctx context.Context, detail string) client.ClusterStatus {
	return d.VisibleStatus(ctx, client.StatusQuery{Detail: detail})
}
