package team

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/team/audit"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the API, before and after a request. Does: describes the commands and the refused requests.
// Goes to: package audit.

// recorder writes the entry of one request. It implements operation.Recorder.
type recorder struct {
	*service
	q        *operation.Attempt
	entry    *audit.Entry // nil unless the request is an admitted command
	withheld bool         // the entry lacks an argument, which the text of an error may quote
	begun    bool         // the trail has the beginning
	endWork  func(effect bool)
}

func (s *service) newRecorder(q *operation.Attempt) operation.Recorder {
	return &recorder{service: s, q: q}
}

// records reports whether this server records q. That is the task of the server that a client has asked, because only
// that server sees every command and every outcome.
func (s *service) records(q *operation.Attempt, denied error) bool {
	switch {
	case s.host.Server.Audit() == nil: // the server has not started
		return false
	case q.Step:
		return denied != nil
	}
	return q.ForwardedBy.IsZero()
}

// Begin records the beginning of an admitted command. It returns ctx with the command in its identity.
func (r *recorder) Begin(ctx context.Context) context.Context {
	if r.host.Server.Audit() == nil {
		return ctx
	}
	r.entry, r.withheld = r.entryOf(r.q)
	id, _ := access.From(ctx)
	id.Command = r.entry.Command
	id.Volumes = nil
	for _, v := range r.entry.Volumes {
		id.Volumes = append(id.Volumes, audit.Name(v.Name))
	}
	ctx = access.With(ctx, id)
	r.endWork = r.host.Server.ActFor(ctx)
	// Anybody may try to join, and must not be able to cause an fsync with each attempt.
	r.begun = r.records(r.q, nil) && r.q.Route.Action != access.Enter
	if r.begun {
		r.host.Server.Audit().Begin(r.entry)
	}
	return ctx
}

// End records a command's outcome, or that any other request was refused.
func (r *recorder) End(end operation.Ending) {
	if r.endWork != nil {
		r.endWork(end.Outcome != client.OutcomeRefused)
	}
	if !r.begun && !r.records(r.q, end.Denied) {
		return
	}
	if r.entry == nil {
		r.entry, r.withheld = r.entryOf(r.q)
	}
	e := r.entry
	e.Outcome = end.Outcome
	maps.Copy(e.Args, r.q.Input.AuditArguments)
	if failure := end.Failure; failure != nil {
		e.Code = failure.Code
		if !r.withheld {
			e.Error = failure.Text
		}
	}
	if end.Denied != nil && !errors.Is(end.Denied, server.ErrBadRequest) {
		e.Error = end.Denied.Error() // the true reason, which quotes no argument but a volume's name
	}
	if end.Outcome != client.OutcomeRefused {
		r.addNewIDs(e, r.q)
	}
	// A team must not be able to tell a foreign volume from one that does not exist, so it sees the attempts on neither.
	isUnknown := func(v client.AuditVolume) bool {
		_, listed := r.host.Server.Directory().Metadata().Volume(directory.ParseUUID(v.UUID))
		return !listed
	}
	e.Hidden = end.Hidden || (end.Forbidden || e.Code == client.CodeNotFound) && slices.ContainsFunc(e.Volumes, isUnknown)
	if r.begun {
		r.host.Server.Audit().End(e)
	} else {
		r.host.Server.Audit().Record(e)
	}
}

// entryOf describes a request, and reports whether it has withheld an argument.
func (s *service) entryOf(q *operation.Attempt) (e *audit.Entry, withheld bool) {
	t := s.host.Server.Directory().Metadata()
	e = &audit.Entry{Sender: audit.ScopeOf(q.Identity, t)}
	e.Actor = audit.ActorOf(q.Identity)
	e.Command, _ = q.Route.Command(q.Body)
	e.Args, withheld = audit.Arguments(q.Body)
	if at := cmp.Or(q.Server, q.Input.Path["server"]); at != "" {
		e.Args["at_server"] = audit.Name(at)
	}
	if snapshot := q.Input.Path["snapshot"]; snapshot != "" {
		e.Args["name"] = audit.Name(snapshot)
	}
	for _, p := range q.Route.Query {
		if p.Type == operation.Flag && p != operation.Wait && q.Input.Query.Has(p.Name) {
			e.Args[p.Name] = "true"
		}
	}
	for _, named := range q.Volumes {
		e.Volumes = append(e.Volumes, s.auditVolume(t, named))
	}
	if strings.Contains(q.Route.Pattern, "{project}") {
		e.Project = q.Input.Path["project"]
		project, _ := t.Project(e.Project)
		e.ProjectID = project.ID
		e.Args["project"] = audit.Name(e.Project)
	}
	return e, withheld || q.Undecoded
}

// auditVolume finds a named volume in this server's directory. It asks no other server.
func (s *service) auditVolume(t *directory.Metadata, named operation.Named) client.AuditVolume {
	var id record.VolumeID
	if id.UnmarshalText([]byte(cmp.Or(named.UUID, named.Name))) == nil && (named.UUID != "" || named.Naming == operation.Archived) {
		return audit.VolumeOf(t, named.Name, id)
	}
	id = record.VolumeID{}
	if named.Naming == operation.Living || named.Naming == operation.LivingOrRemoved {
		id, _ = s.host.Server.Lifecycle().Guess(named.Name) // zero if no volume has the name, or several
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
func (s *service) addNewIDs(e *audit.Entry, q *operation.Attempt) {
	for i, named := range q.Volumes {
		v := &e.Volumes[i]
		if v.UUID != "" || named.Naming != operation.NewName && named.Naming != operation.Living {
			continue
		}
		if id, _ := s.host.Server.Lifecycle().Guess(named.Name); !id.IsZero() {
			v.UUID = id.String()
		}
	}
	if project, ok := s.host.Server.Directory().Metadata().Project(e.Project); ok && e.ProjectID == "" {
		e.ProjectID = project.ID
	}
}
