package web

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/plain"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: the link Audit. Does: fetches the newest entries of the audit trail that the filters select. Goes to:
// audit.html.

// auditRowsMax is the number of entries on one page.
const auditRowsMax = 200

// auditPage is one page of the audit trail.
type auditPage struct {
	Query    url.Values
	Projects []client.Project
	Entries  []client.AuditEntry // newest first
	Missing  []string
	Error    string // what is wrong with the filters
	Older    string // the link to the next page, or ""
}

// showAudit asks the server for each request, and caches nothing.
func (p *Pages) showAudit(r *http.Request, now *sample) *frame {
	page := &auditPage{Query: r.URL.Query(), Projects: now.status.Projects}
	f := newFrame(r, now, "auditPage", "Audit trail", page)
	q, zone, err := auditQueryOf(page.Query)
	if err != nil {
		page.Error = err.Error()
		f.status = http.StatusBadRequest
		return f
	}
	filters := q.Values()
	if !q.Since.IsZero() {
		filters.Set("since", q.Since.In(zone).Format(time.RFC3339Nano))
	}
	filters.Set("zone", zone.String())
	q.Last = auditRowsMax
	ctx, cancel := context.WithTimeout(r.Context(), commandWait)
	defer cancel()
	trail, err := p.api.at("").Audit(ctx, q)
	if err != nil {
		trail.Missing = []string{"The audit trail cannot be read: " + err.Error()}
	}
	plain.Clean(&trail) // HTML's escapes would keep a character that reverses the direction of the text
	page.Missing = trail.Missing
	if len(trail.Entries) == auditRowsMax {
		filters.Set("until", trail.Entries[0].Time.In(zone).Format(time.RFC3339Nano))
		page.Older = "?audit&" + filters.Encode()
	}
	page.Entries = slices.Concat(trail.Entries, trail.Unfinished)
	slices.SortStableFunc(page.Entries, func(a, b client.AuditEntry) int { return b.Time.Compare(a.Time) })
	return f
}

// auditQueryOf returns the query that the page's filters stand for, and the zone of its times.
func auditQueryOf(filters url.Values) (q client.AuditQuery, zone *time.Location, err error) {
	get := func(name string) string { return strings.TrimSpace(filters.Get(name)) }
	q = client.AuditQuery{Volume: get("volume"), Project: get("project"), Actor: get("actor")}
	now, err := viewersNow(filters)
	if err == nil {
		q.Since, q.Until, err = client.ParseSpan(get("since"), get("until"), now)
	}
	return q, now.Location(), err
}
