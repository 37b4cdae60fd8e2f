package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/team/audit"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: gate.go, before and after each request. Does: describes the commands and the refused requests, and serves
// the trail. Goes to: package audit.

// auditRoutes returns the route of the audit trail.
func (d *API) auditRoutes() []operation.Route {
	return []operation.Route{{
		Pattern: "GET " + client.AuditPath, Action: access.See, Filtered: true,
		Summary: "List one page of the audit trail: the commands that have changed something, and the refused requests.",
		Query: []operation.Parameter{
			{"since", operation.Text, "Only the commands that began at this time or later, such as 2026-01-31T15:04:05Z."},
			{"until", operation.Text, "Only the commands that began at this time or earlier."},
			{"volume", operation.Text, "Only the commands about the volume with this name or uuid."},
			{"project", operation.Text, "Only the commands about this project or its volumes."},
			{"actor", operation.Text, "Only the commands of the sender with this name or uid, or of a plugin whose claim contains this text."},
			{"after", operation.Text, "Where the page begins: the field cursor of an earlier page or entry."},
			{"cursors", operation.Flag, "Give each entry its cursor."},
			{"last", operation.Number, "Only so many of the newest entries, at most 500."},
		},
		Handler: get(d.readAudit),
	}}
}

func (d *API) readAudit(r *http.Request) (client.AuditTrail, error) {
	q, err := client.ParseAuditQuery(r.URL.Query())
	if err != nil {
		return client.AuditTrail{}, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	t := d.server.Directory().Metadata()
	reader := audit.ScopeOf(requestOf(r).Identity, t)
	reader.HasLost = func(uuid string) bool {
		_, listed := t.Volume(parseUUID(uuid))
		project, _ := t.ProjectOfVolume(parseUUID(uuid))
		return listed && !slices.Contains(reader.Projects, project.ID)
	}
	page, err := d.server.Audit().Read(r.Context(), q, reader)
	if errors.Is(err, audit.ErrCursor) {
		err = fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	return page, err
}

// audited is what a Request needs for the audit trail.
type audited struct {
	entry    *audit.Entry // nil unless the request is an admitted command
	withheld bool         // the entry lacks an argument, which the text of an error may quote
	begun    bool         // the trail has the beginning
	endWork  func(effect bool)
}

// claimOf returns what the sender of r claims to act for.
func claimOf(r *http.Request) string {
	text := r.Header.Get(client.OnBehalfOfHeader)
	if plain, err := url.PathUnescape(text); err == nil {
		text = plain
	}
	return audit.Name(text)
}

// records reports whether this server records q. That is the task of the server that a client has asked, because only
// that server sees every command and every outcome. A server of 0.4.0 cannot do it, so the next server does.
func (d *API) records(q *Request) bool {
	switch {
	case d.server.Audit() == nil: // the server has not started
		return false
	case q.step:
		return q.Outcome.Denied != nil
	case q.ForwardedBy.IsZero():
		return true
	}
	l := d.server.Host().Links.To(q.ForwardedBy)
	return l != nil && !l.Can(wire.CanKeepAudit)
}

// beginAudit records the beginning of an admitted command. It returns ctx with the command in its identity.
func (d *API) beginAudit(ctx context.Context, q *Request) context.Context {
	_, q.isCommand = q.Route.Command(q.Body)
	if !q.isCommand || d.server.Audit() == nil {
		return ctx
	}
	q.audited.entry, q.audited.withheld = d.entryOf(q)
	id, _ := access.From(ctx)
	id.Command = q.audited.entry.Command
	id.Volumes = nil
	for _, v := range q.audited.entry.Volumes {
		id.Volumes = append(id.Volumes, audit.Name(v.Name))
	}
	ctx = access.With(ctx, id)
	q.audited.endWork = d.server.ActFor(ctx)
	// Anybody may try to join, and must not be able to cause an fsync with each attempt.
	q.audited.begun = d.records(q) && q.Route.Action != access.Enter
	if q.audited.begun {
		d.server.Audit().Begin(q.audited.entry)
	}
	return ctx
}

// endAudit records a command's outcome, or that any other request was refused.
func (d *API) endAudit(q *Request) {
	outcome := client.OutcomeDone
	switch {
	case q.Outcome.Denied != nil: // the answer may be a success, which pretends that the volume is gone
		outcome = client.OutcomeRefused
	case q.Outcome.Failure != nil:
		outcome = client.OutcomeOf(q.Outcome.Failure)
	case q.Outcome.Unanswered:
		outcome = client.OutcomeUnknown
	}
	a := &q.audited
	if a.endWork != nil {
		a.endWork(outcome != client.OutcomeRefused)
	}
	denied := q.Outcome.Denied != nil || q.Outcome.Status == http.StatusForbidden && !q.Route.Adapter // an adapter's call has its own entry
	if !a.begun && !(d.records(q) && (denied || a.entry != nil)) {
		return
	}
	if a.entry == nil {
		a.entry, a.withheld = d.entryOf(q)
	}
	e := a.entry
	e.Outcome = outcome
	maps.Copy(e.Args, q.input.AuditArguments)
	if failure := q.Outcome.Failure; failure != nil {
		e.Code = failure.Code
		if !a.withheld {
			e.Error = failure.Text
		}
	}
	if q.Outcome.Denied != nil && !errors.Is(q.Outcome.Denied, server.ErrBadRequest) {
		e.Error = q.Outcome.Denied.Error() // the true reason, which quotes no argument but a volume's name
	}
	if outcome != client.OutcomeRefused {
		d.addNewIDs(e, q)
	}
	// A team must not be able to tell a foreign volume from one that does not exist, so it sees the attempts on neither.
	isUnknown := func(v client.AuditVolume) bool {
		_, listed := d.server.Directory().Metadata().Volume(parseUUID(v.UUID))
		return !listed
	}
	e.Hidden = isType[hiddenError](q.Outcome.Denied) || (denied || e.Code == client.CodeNotFound) && slices.ContainsFunc(e.Volumes, isUnknown)
	if a.begun {
		d.server.Audit().End(e)
	} else {
		d.server.Audit().Record(e)
	}
}

// RecordRefusal records a request that was refused before it reached the API. r's context carries its sender.
func (d *API) RecordRefusal(r *http.Request, why string) {
	q := &Request{Outcome: Outcome{Failure: &client.CommandError{Text: why, Code: client.CodeRefused}, Denied: &Denial{Text: why}}}
	q.Identity, _ = access.From(r.Context())
	q.Identity.For = claimOf(r)
	r.Body = nil // the body of such a request is not meant to be read
	d.describe(q, d.match(r), r)
	d.endAudit(q)
}

// entryOf describes a request, and reports whether it has withheld an argument.
func (d *API) entryOf(q *Request) (e *audit.Entry, withheld bool) {
	t := d.server.Directory().Metadata()
	e = &audit.Entry{Sender: audit.ScopeOf(q.Identity, t)}
	e.Actor = audit.ActorOf(q.Identity)
	e.Command, _ = q.Route.Command(q.Body)
	e.Args, withheld = audit.Arguments(q.Body)
	if at := cmp.Or(q.Server, q.input.Path["server"]); at != "" {
		e.Args["at_server"] = audit.Name(at)
	}
	for _, p := range q.Route.Query {
		if p.Type == operation.Flag && q.input.Query.Has(p.Name) {
			e.Args[p.Name] = "true"
		}
	}
	for _, named := range q.Volumes {
		e.Volumes = append(e.Volumes, d.auditVolume(t, named))
	}
	if strings.Contains(q.Route.Pattern, "{project}") {
		e.Project = q.input.Path["project"]
		project, _ := t.Project(e.Project)
		e.ProjectID = project.ID
		e.Args["project"] = audit.Name(e.Project)
	}
	return e, withheld || q.undecoded != nil
}

// auditVolume finds a named volume in this server's directory. It asks no other server.
func (d *API) auditVolume(t *directory.Metadata, named operation.Named) client.AuditVolume {
	var id record.VolumeID
	if id.UnmarshalText([]byte(cmp.Or(named.UUID, named.Name))) == nil && (named.UUID != "" || named.Naming == operation.Archived) {
		return audit.VolumeOf(t, named.Name, id)
	}
	id = record.VolumeID{}
	if named.Naming == operation.Living || named.Naming == operation.LivingOrRemoved {
		id, _ = d.server.Lifecycle().Guess(named.Name) // zero if no volume has the name, or several
	}
	name, suffix, _ := strings.Cut(named.Name, "~")
	if id.IsZero() && (named.Naming == operation.Removed || named.Naming == operation.LivingOrRemoved && suffix != "") {
		removed := t.Removals(name)
		if i := slices.IndexFunc(removed, func(v directory.Volume) bool { return strings.HasPrefix(v.ID.String(), suffix) }); i >= 0 {
			id = removed[i].ID
		}
	}
	return audit.VolumeOf(t, named.Name, id)
}

// addNewIDs adds the ids of the volumes and the project that a command has made or renamed.
func (d *API) addNewIDs(e *audit.Entry, q *Request) {
	for i, named := range q.Volumes {
		v := &e.Volumes[i]
		if v.UUID != "" || named.Naming != operation.NewName && named.Naming != operation.Living {
			continue
		}
		if id, _ := d.server.Lifecycle().Guess(named.Name); !id.IsZero() {
			v.UUID = id.String()
		}
	}
	if project, ok := d.server.Directory().Metadata().Project(e.Project); ok && e.ProjectID == "" {
		e.ProjectID = project.ID
	}
}
