package web

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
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
	q, err := auditQueryOf(page.Query, time.Now())
	if err != nil {
		return failure(r, now, http.StatusBadRequest, err.Error())
	}
	filters := q.Values()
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

// auditQueryOf returns the query that the page's filters stand for.
func auditQueryOf(filters url.Values, now time.Time) (q client.AuditQuery, err error) {
	get := func(name string) string { return strings.TrimSpace(filters.Get(name)) }
	q = client.AuditQuery{Volume: get("volume"), Project: get("project"), Actor: get("actor")}
	if q.Since, err = timeOfFilter(get("since"), now); err != nil {
		return q, err
	}
	if q.Until, err = timeOfFilter(get("until"), now); err != nil {
		return q, err
	}
	if !q.Until.IsZero() && q.Until.Before(q.Since) {
		return q, fmt.Errorf("the end %q lies before the beginning %q", get("until"), get("since"))
	}
	return q, nil
}

// timeOfFilter parses an age or a time. The page's script adds the browser's zone to a time, which is otherwise in UTC.
func timeOfFilter(text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if age, ok := parse.Duration(strings.TrimPrefix(text, "-")); ok {
		return now.Add(-age.Abs()), nil
	}
	at, err := client.ParseTime(text, time.UTC)
	if err != nil {
		return at, fmt.Errorf("%.80q: want an age such as 2h, or a time such as 2026-01-31 15:04", text)
	}
	return at, nil
}
