package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/team/audit"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: gate.go, before and after each request. Does: describes the commands and the refused requests, and serves
// the trail. Goes to: package audit.

// auditRoutes returns the route of the audit trail.
func (d *API) auditRoutes() []Route {
	return []Route{{
		Pattern: "GET " + client.AuditPath, Action: access.See, Filtered: true,
		Summary: "List one page of the audit trail: the commands that have changed something, and the refused requests.",
		Query: []Parameter{
			{"since", Text, "Only the commands that began at this time or later, such as 2026-01-31T15:04:05Z."},
			{"until", Text, "Only the commands that began at this time or earlier."},
			{"volume", Text, "Only the commands about the volume with this name or uuid."},
			{"project", Text, "Only the commands about this project or its volumes."},
			{"actor", Text, "Only the commands of the sender with this name or uid, or of a plugin whose claim contains this text."},
			{"after", Text, "Where the page begins: the field cursor of an earlier page or entry."},
			{"cursors", Flag, "Give each entry its cursor."},
			{"last", Number, "Only so many of the newest entries, at most 500."},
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
	case q.ForwardedBy.IsZero():
		return true
	}
	l := d.server.Host().Links.To(q.ForwardedBy)
	return l != nil && !l.Can(wire.CanKeepAudit)
}

// isCommand reports whether q may change something.
func isCommand(q *Request) bool {
	switch body := q.Body.(type) {
	case *client.FenceRequest:
		return body.Token != 0 // otherwise it only asks for the token
	case *client.ReconnectRequest:
		return false // it is the last step of a resize, which has its own entry
	}
	return q.Route.Changes && !q.DryRun
}

// beginAudit records the beginning of an admitted command. It returns r with the command in its identity.
func (d *API) beginAudit(r *http.Request, q *Request) *http.Request {
	if !isCommand(q) || d.server.Audit() == nil {
		return r
	}
	q.audited.entry, q.audited.withheld = d.entryOf(r, q)
	id, _ := access.From(r.Context())
	id.Command = q.audited.entry.Command
	id.Volumes = nil
	for _, v := range q.audited.entry.Volumes {
		id.Volumes = append(id.Volumes, audit.Name(v.Name))
	}
	r = r.WithContext(access.With(r.Context(), id))
	q.audited.endWork = d.server.ActFor(r.Context())
	// Anybody may try to join, and must not be able to cause an fsync with each attempt.
	q.audited.begun = d.records(q) && q.Route.Action != access.Enter
	if q.audited.begun {
		d.server.Audit().Begin(q.audited.entry)
	}
	return r
}

// addAuditArgument adds an argument that has no secrets to the entry of the command that is running in ctx, if any.
func addAuditArgument(ctx context.Context, name, value string) {
	if q, ok := ctx.Value(requestKey{}).(*Request); ok && q.audited.entry != nil {
		q.audited.entry.Args[name] = value
	}
}

// endAudit records a command's outcome, or that any other request was refused.
func (d *API) endAudit(r *http.Request, q *Request) {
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
	denied := q.Outcome.Denied != nil || q.Outcome.Status == http.StatusForbidden
	if !a.begun && !(d.records(q) && (denied || a.entry != nil)) {
		return
	}
	if a.entry == nil {
		a.entry, a.withheld = d.entryOf(r, q)
	}
	e := a.entry
	e.Outcome = outcome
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
	d.endAudit(r, q)
}

// entryOf describes a request, and reports whether it has withheld an argument.
func (d *API) entryOf(r *http.Request, q *Request) (e *audit.Entry, withheld bool) {
	t := d.server.Directory().Metadata()
	e = &audit.Entry{Sender: audit.ScopeOf(q.Identity, t)}
	e.Actor = audit.ActorOf(q.Identity)
	e.Command = commandName(q)
	e.Args, withheld = audit.Arguments(q.Body)
	if at := r.PathValue("server"); at != "" {
		e.Args["at_server"] = audit.Name(at)
	}
	for _, p := range q.Route.Query {
		if p.Type == Flag && r.URL.Query().Has(p.Name) {
			e.Args[p.Name] = "true"
		}
	}
	for _, named := range q.Volumes {
		e.Volumes = append(e.Volumes, d.auditVolume(t, named))
	}
	if _, rest, ok := strings.Cut(r.URL.Path, "/projects/"); ok && strings.Contains(q.Route.Pattern, "{project}") {
		e.Project, _, _ = strings.Cut(rest, "/")
		project, _ := t.Project(e.Project)
		e.ProjectID = project.ID
		e.Args["project"] = audit.Name(e.Project)
	}
	return e, withheld || q.undecoded != nil
}

// auditVolume finds a named volume in this server's directory. It asks no other server.
func (d *API) auditVolume(t *directory.Metadata, named Named) client.AuditVolume {
	var id record.VolumeID
	if id.UnmarshalText([]byte(cmp.Or(named.UUID, named.Name))) == nil && (named.UUID != "" || named.Naming == Archived) {
		return audit.VolumeOf(t, named.Name, id)
	}
	id = record.VolumeID{}
	if named.Naming == Living || named.Naming == LivingOrRemoved {
		id, _ = d.server.Lifecycle().Guess(named.Name) // zero if no volume has the name, or several
	}
	name, suffix, _ := strings.Cut(named.Name, "~")
	if id.IsZero() && (named.Naming == Removed || named.Naming == LivingOrRemoved && suffix != "") {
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
		if v.UUID != "" || named.Naming != NewName && named.Naming != Living {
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

// commandNames names the routes whose commands are not called by the words of their paths.
var commandNames = map[string]string{
	"volume restore": "volume undelete", "volume forget": "volume member exclude", "volume verify": "volume scrub",
	"volume rollback": "snapshot rollback", "volume from-archive": "backup restore", "volume drill": "backup drill",
	"volume drop": "journal drop", "server volume clone": "volume clone", "recover": "volume recover", "import": "volume import",
	"retire": "server retire", "cordon": "server cordon", "drain": "server drain", "heal": "server heal", "level": "server balance",
	"invite": "server invite", "drain-disk": "disk drain", "discard-image": "disk discard",
	"certificates install": "cert install", "certificate install": "cert install",
	"volume share create": "share create", "volume share set": "share set", "volume share move": "share move", "volume share remove": "share remove",
}

// commandPaths is like commandNames, for the routes whose paths package client names.
var commandPaths = map[string]string{
	client.RestoreJobsPath: "backup restore start", client.CancelRestoreJobsPath: "backup restore cancel", client.RemoveBackupPath: "backup remove",
	client.FollowPath: "backup follow", client.ActivatePath: "backup activate", client.RevocationsPath: "cert revoke",
}

// commandName names a request as the command line does. A query is named by its route's pattern.
func commandName(q *Request) string {
	switch body := q.Body.(type) {
	case *client.BookmarkRequest:
		return snapshotCommand(body.Remove, body.Existing, body.Hold)
	case *client.GroupBookmarkRequest:
		return snapshotCommand(body.Remove, false, body.Hold)
	}
	if !q.Route.Changes {
		return cmp.Or(q.Route.Pattern, "unknown request")
	}
	var words []string
	for part := range strings.SplitSeq(strings.TrimPrefix(q.Route.Path(), "/v1/"), "/") {
		if part == "volumes" || part == "servers" || part == "projects" {
			part = strings.TrimSuffix(part, "s")
		}
		if !strings.HasPrefix(part, "{") {
			words = append(words, part)
		}
	}
	name := strings.Join(words, " ")
	return cmp.Or(commandPaths[q.Route.Path()], commandNames[name], name)
}

func snapshotCommand(remove, existing, hold bool) string {
	switch {
	case remove:
		return "snapshot remove"
	case existing && hold:
		return "snapshot hold"
	case existing:
		return "snapshot release"
	}
	return "snapshot create"
}
