package audit

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/plain"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// These bounds keep a line short, whatever a request holds. Longer texts are cut.
const (
	nameBytesMax = 200
	textBytesMax = 512
	// volumesMax bounds the volumes of an admin's command, which may activate thousands. Refused requests and the commands
	// of a team keep only fewVolumesMax, so that they cannot fill the trail with long lists.
	volumesMax    = 8192
	fewVolumesMax = client.GroupMax
)

// Entry is an entry as it is stored. Its further fields decide who may see it. They hold the ids of projects, because
// a later project may get the same name.
type Entry struct {
	client.AuditEntry
	// ProjectID is set if the command was about a project, and not about its volumes.
	ProjectID string `json:"project_id,omitempty"`
	// Sender is the scope of the command's sender.
	Sender Scope `json:"sender,omitzero"`
	// Hidden keeps the entry from every reader who is limited to projects.
	Hidden bool `json:"hidden,omitempty"`
}

// Scope says to which projects an identity is limited. The zero Scope sees everything.
type Scope struct {
	Limited  bool     `json:"limited,omitempty"`
	Projects []string `json:"projects,omitempty"` // ids
	// HasLost, if not nil, reports whether the volume with a uuid is now outside the projects. A reader then no longer
	// sees its entries.
	HasLost func(uuid string) bool `json:"-"`
}

// ScopeOf returns the scope of an identity.
func ScopeOf(id access.Identity, t *directory.Metadata) Scope {
	s := Scope{Limited: id.Limited()}
	for _, name := range id.Projects {
		if p, ok := t.Project(name); ok {
			s.Projects = append(s.Projects, p.ID)
		}
	}
	return s
}

func (s Scope) has(project string) bool { return slices.Contains(s.Projects, project) }

// ActorOf returns an identity as the trail shows it.
func ActorOf(id access.Identity) client.Actor {
	a := client.Actor{Kind: string(cmp.Or(id.Kind, access.Anonymous)), Name: id.Name, Role: string(id.Role), From: id.From, For: id.For}
	if id.Kind == access.LocalUser {
		a.UID = &id.UID
	}
	return a
}

// VolumeOf returns a volume with the project that it has now. id is zero if no volume has the name.
func VolumeOf(t *directory.Metadata, name string, id record.VolumeID) client.AuditVolume {
	v := client.AuditVolume{Name: name}
	project, _ := t.ProjectOfName(name)
	if !id.IsZero() {
		v.UUID = id.String()
	}
	if listed, ok := t.Volume(id); ok {
		v.Name = listed.Name
		project, _ = t.ProjectOfVolume(id)
	}
	v.Project = project.Name
	v.ProjectID = project.ID
	return v
}

// Name returns a name that comes from a client as printable text of bounded length.
func Name(name string) string { return plain.Cut(name, nameBytesMax) }

// encode returns e as JSON of bounded length, in which all text is printable.
func (e Entry) encode() []byte {
	e.Actor.Name = Name(e.Actor.Name)
	e.Actor.From = Name(e.Actor.From)
	e.Error = plain.Cut(e.Error, textBytesMax)
	most := volumesMax
	if e.Outcome == client.OutcomeRefused || e.Sender.Limited {
		most = fewVolumesMax
	}
	if len(e.Volumes) > most {
		args := map[string]string{"volumes_left_out": strconv.Itoa(len(e.Volumes) - most)}
		maps.Copy(args, e.Args)
		e.Args = args
	}
	e.Volumes = slices.Clone(e.Volumes[:min(len(e.Volumes), most)])
	for i := range e.Volumes {
		e.Volumes[i].Name = Name(e.Volumes[i].Name)
		e.Project = cmp.Or(e.Project, e.Volumes[i].Project)
	}
	e.Project = Name(e.Project)
	text, _ := json.Marshal(&e) // it has only strings, numbers and a valid time
	return text
}

// viewFor returns what a reader may see of e, and false if that is nothing.
//
// A reader who is limited to projects sees the commands about those projects, except for those that another team has
// sent. The entry is built anew for such a reader, so that a later field is hidden by default. It has no error text,
// because an error may name any volume.
func (e *Entry) viewFor(reader Scope) (client.AuditEntry, bool) {
	if !reader.Limited {
		return e.AuditEntry, true
	}
	view := client.AuditEntry{ID: e.ID, Time: e.Time, Server: e.Server, Cluster: e.Cluster, Command: e.Command, Outcome: e.Outcome, Code: e.Code,
		Actor: client.Actor{Kind: e.Actor.Kind, Name: e.Actor.Name, UID: e.Actor.UID, Role: e.Actor.Role}}
	if reader.has(e.ProjectID) {
		view.Project = e.Project
	}
	for _, v := range e.Volumes {
		if reader.has(v.ProjectID) && (reader.HasLost == nil || !reader.HasLost(v.UUID)) {
			view.Volumes = append(view.Volumes, v)
			view.Project = cmp.Or(view.Project, v.Project)
		}
	}
	if view.Project == "" || e.Hidden || e.Sender.Limited && !slices.ContainsFunc(e.Sender.Projects, reader.has) {
		return client.AuditEntry{}, false
	}
	if e.Sender.Limited {
		view.Actor.From = e.Actor.From
	}
	if len(view.Volumes) == len(e.Volumes) { // otherwise an argument or the claim may name the hidden volume
		view.Actor.For = e.Actor.For
		view.Args = maps.Clone(e.Args)
		maps.DeleteFunc(view.Args, func(name, value string) bool { return !isForOperators(name, value) })
	}
	return view, true
}

// matches reports whether q selects e, apart from q.Volume, which a subject checks.
func matches(q *client.AuditQuery, e *client.AuditEntry) bool {
	inProject := func(v client.AuditVolume) bool { return v.Project == q.Project }
	a := &e.Actor
	switch {
	case e.Time.Before(q.Since), !q.Until.IsZero() && e.Time.After(q.Until):
		return false
	case q.Project != "" && e.Project != q.Project && !slices.ContainsFunc(e.Volumes, inProject):
		return false
	}
	return q.Actor == "" || a.Name == q.Actor || a.UID != nil && strconv.Itoa(*a.UID) == q.Actor || strings.Contains(a.For, q.Actor)
}
