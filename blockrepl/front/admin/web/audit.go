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
	Older    string // the link to the next page, or ""
}

// showAudit asks the server for each request, and caches nothing.
func (p *Pages) showAudit(r *http.Request, now *sample) *frame {
	page := &auditPage{Query: r.URL.Query(), Projects: now.status.Projects}
	filters := url.Values{}
	for _, name := range []string{"volume", "project", "actor", "until"} {
		if value := strings.TrimSpace(page.Query.Get(name)); value != "" {
			filters.Set(name, value)
		}
	}
	q, err := client.ParseAuditQuery(filters)
	if err != nil {
		return failure(r, now, http.StatusBadRequest, err.Error())
	}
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
		filters.Set("until", trail.Entries[0].Time.Format(time.RFC3339Nano))
		page.Older = "?audit&" + filters.Encode()
	}
	page.Entries = slices.Concat(trail.Entries, trail.Unfinished)
	slices.SortStableFunc(page.Entries, func(a, b client.AuditEntry) int { return b.Time.Compare(a.Time) })
	return newFrame(r, now, "auditPage", "Audit trail", page)
}
