package directory

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Scope says which volumes an identity may know of, according to one state of the directory.
type Scope struct {
	metadata *Metadata
	identity access.Identity
}

// ScopeOf returns the scope of an identity.
func (t *Metadata) ScopeOf(id access.Identity) Scope { return Scope{t, id} }

// Limited reports whether the identity is limited to projects. If it is not, the scope has every volume. So has the
// zero Scope.
func (s Scope) Limited() bool { return s.identity.Limited() }

// HasProject reports whether the scope has the project of that name. "" stands for the volumes without a project.
func (s Scope) HasProject(name string) bool {
	return !s.Limited() || access.Decide(s.identity, access.See, access.Volume{Project: name}) == nil
}

// HasName reports whether a living volume of that name would be in the scope.
func (s Scope) HasName(name string) bool {
	if !s.Limited() {
		return true
	}
	p, _ := s.metadata.ProjectOfName(name)
	return s.HasProject(p.Name)
}

// HasVolume reports whether the scope has a living or removed volume. It goes by the name only if the directory does not
// list the id.
func (s Scope) HasVolume(name string, id record.VolumeID) bool {
	return !s.Limited() || s.HasProject(s.metadata.ProjectOf(name, id).Name)
}

// HasBackup reports whether the scope has an archived volume. projectID is from the volume's description in the archive.
func (s Scope) HasBackup(id record.VolumeID, projectID string) bool {
	if !s.Limited() {
		return true
	}
	p, _ := s.metadata.ProjectOfBackup(id, projectID)
	return s.HasProject(p.Name)
}

// ProjectOf returns the project of a volume, or the zero Project. It goes by the name only if the directory does not list
// the id, as for a volume that awaits its creation.
func (t *Metadata) ProjectOf(name string, id record.VolumeID) Project {
	if _, listed := t.Volume(id); listed {
		p, _ := t.ProjectOfVolume(id)
		return p
	}
	p, _ := t.ProjectOfName(name)
	return p
}
