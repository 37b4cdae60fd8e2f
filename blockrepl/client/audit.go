package client

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// AuditPath is the route of the audit trail.
const AuditPath = "/v1/audit"

// AuditPageMax bounds the entries in one AuditTrail, and AuditQuery.Last.
const AuditPageMax = 500

// OutcomeRunning is the outcome of an AuditEntry whose command has not ended yet.
const OutcomeRunning Outcome = "running"

// AuditEntry is one command in the audit trail.
type AuditEntry struct {
	ID     string    `json:"id"`     // unique in the cluster
	Time   time.Time `json:"time"`   // when the command began
	Server string    `json:"server"` // the server that received the command
	Actor  Actor     `json:"actor"`  // who has sent the command
	// Cluster is the cluster of that server, if the entry has come from the archive of a cluster with another name.
	Cluster string `json:"cluster,omitempty"`
	// Command names the command as the command line does, such as "snapshot rollback".
	Command string        `json:"command"`
	Volumes []AuditVolume `json:"volumes,omitempty"` // the volumes that the command named
	// Project is the project that the command was about, or else the first project among Volumes.
	Project string `json:"project,omitempty"`
	// Args holds the request's fields by their names in the API. A field that may hold a secret has the value "(withheld)".
	Args    map[string]string `json:"args,omitempty"`
	Outcome Outcome           `json:"outcome"` // how the command has ended
	// Code and Error are those of a CommandError. Error is left out if it may quote a withheld argument.
	Code  string `json:"code,omitempty"`
	Error string `json:"error,omitempty"`
	// Omitted counts earlier entries that the trail lacks, because their sender was refused too often, or because the
	// trail could not be written.
	Omitted int `json:"omitted,omitempty"`
	// Cursor is the AuditQuery.After that continues behind this entry. It is set if AuditQuery.Cursors is.
	Cursor string `json:"cursor,omitempty"`
}

// AuditVolume is a volume as it was when a command named it.
type AuditVolume struct {
	Name      string `json:"name,omitempty"`       // the volume's name at that time
	UUID      string `json:"uuid,omitempty"`       // "" if no volume had the name
	Project   string `json:"project,omitempty"`    // the name of its project, or ""
	ProjectID string `json:"project_id,omitempty"` // tells that project from others of the same name
}

// Actor says who has sent a command.
type Actor struct {
	// Kind is certificate, local (a user of the server's host), anonymous, server, client (of NBD) or signal.
	Kind string `json:"kind"`
	Name string `json:"name,omitempty"` // the sender's name, such as that in its certificate
	UID  *int   `json:"uid,omitempty"`  // of a local user
	Role string `json:"role,omitempty"` // the role that gave the sender its rights
	From string `json:"from,omitempty"` // the sender's address
	// For is what the sender claims to act for; see OnBehalfOf. No server has checked it.
	For string `json:"for,omitempty"`
}

// String names the actor for people, as in `operator web1, for "docker create db"`.
func (a Actor) String() string {
	text := strings.TrimSpace(a.Kind + " " + a.Name)
	switch {
	case a.UID != nil:
		text = fmt.Sprintf("%s (uid %d)", cmp.Or(a.Name, "user"), *a.UID)
	case a.Kind == "certificate":
		text = strings.TrimSpace(cmp.Or(a.Role, "stranger") + " " + a.Name)
	}
	if a.For != "" {
		text += ", for " + strconv.Quote(a.For)
	}
	return text
}

// AuditTrail is one page of the audit trail.
type AuditTrail struct {
	// Entries is in the order in which the server has stored them, which is not quite the order of their times. The
	// answer to a query with Last is sorted by time.
	Entries []AuditEntry `json:"entries"`
	// Unfinished lists the commands that have begun, and whose end the trail lacks. Each of them appears in Entries once
	// it has ended, or once its server has restarted or is retired. Only the last page has the list.
	Unfinished []AuditEntry `json:"unfinished,omitempty"`
	// Cursor is the AuditQuery.After of the next page. Every server accepts it.
	Cursor string `json:"cursor"`
	More   bool   `json:"more,omitempty"` // the next page can be fetched at once
	// Missing says which parts of the trail may be missing, and why.
	Missing []string `json:"missing,omitempty"`
}

// AuditQuery selects entries of the audit trail. The zero value selects all.
type AuditQuery struct {
	Since, Until time.Time
	Volume       string // a name or a uuid
	Project      string
	Actor        string // a name, a uid, or a part of Actor.For
	After        string // a cursor
	Last         int    // only the newest entries, in one page; it cannot be combined with After or Cursors
	Cursors      bool   // give each entry its cursor
}

// Values are the parameters of GET /v1/audit.
func (q *AuditQuery) Values() url.Values {
	v := url.Values{}
	for name, text := range map[string]string{"volume": q.Volume, "project": q.Project, "actor": q.Actor, "after": q.After} {
		if text != "" {
			v.Set(name, text)
		}
	}
	for name, at := range map[string]time.Time{"since": q.Since, "until": q.Until} {
		if !at.IsZero() {
			v.Set(name, at.Format(time.RFC3339Nano))
		}
	}
	if q.Last != 0 {
		v.Set("last", strconv.Itoa(q.Last))
	}
	if q.Cursors {
		v.Set("cursors", "true")
	}
	return v
}

// ParseAuditQuery is the inverse of Values.
func ParseAuditQuery(v url.Values) (q AuditQuery, err error) {
	q = AuditQuery{Volume: v.Get("volume"), Project: v.Get("project"), Actor: v.Get("actor"), After: v.Get("after"), Cursors: v.Has("cursors")}
	for name, at := range map[string]*time.Time{"since": &q.Since, "until": &q.Until} {
		if !v.Has(name) {
			continue
		}
		if *at, err = time.Parse(time.RFC3339Nano, v.Get(name)); err != nil {
			return q, fmt.Errorf("%s %q: want a time such as 2026-01-31T15:04:05Z", name, v.Get(name))
		}
	}
	if !v.Has("last") {
		return q, nil
	}
	if q.Last, err = strconv.Atoi(v.Get("last")); err != nil || q.Last < 1 || q.Last > AuditPageMax {
		return q, fmt.Errorf("last %q: want a number from 1 to %d", v.Get("last"), AuditPageMax)
	}
	if q.After != "" || q.Cursors {
		return q, fmt.Errorf("last %d: the newest entries cannot be selected together with a cursor", q.Last)
	}
	return q, nil
}

// Audit returns one page of the cluster's audit trail.
func (c *Client) Audit(ctx context.Context, q AuditQuery) (AuditTrail, error) {
	return get[AuditTrail](ctx, c, AuditPath+"?"+q.Values().Encode())
}

// OnBehalfOfHeader is the request header that carries the text of OnBehalfOf, with the escapes of a URL's path.
const OnBehalfOfHeader = "Blockrepl-On-Behalf-Of"

// behalfMax bounds the bytes of that text that are sent.
const behalfMax = 1024

type behalfKey struct{}

// OnBehalfOf returns a context whose requests say what has asked for them, such as "docker create db". The audit trail
// shows the first 200 bytes of the text beside the sender's identity. The text grants no rights.
func OnBehalfOf(ctx context.Context, asker string) context.Context {
	return context.WithValue(ctx, behalfKey{}, asker)
}
