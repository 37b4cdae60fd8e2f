package directory

import (
	"cmp"
	"fmt"
	"math"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// ProjectBound is the bound on the disk space of a project's snapshots, history and removed volumes, or on its backups.
// It is an entry of its own, and no field of the list of projects.
type ProjectBound struct {
	ID string `json:"id"` // the project's, with archiveSuffix for the bound on its backups
	// Version is when an admin set the bound, in microseconds since 1970, so that it means the same in every cluster. The
	// default of a new project has 1.
	Version uint64 `json:"version"`
	Bytes   int64  `json:"bytes"` // as in client.ProjectRequest.RetainedBytes or ArchivedBytes
}

const (
	boundKind     = "project_bound"
	archiveSuffix = "/archive"
	// allBounds is the word under which the index lists every bound.
	allBounds = "all"
)

func init() {
	Define(Kind[ProjectBound]{
		Name:  boundKind,
		Key:   func(b *ProjectBound) Key { return KeyOf(boundKind, b.ID) },
		Check: (*ProjectBound).check,
		Merge: func(a, b *ProjectBound) ProjectBound { return *Later(cmp.Compare(a.Version, b.Version), a, b) },
		Index: func(*ProjectBound) []string { return []string{allBounds} },
	})
}

func (b *ProjectBound) check() error {
	if !client.ValidProjectID(b.ProjectID()) || b.Bytes < client.DefaultRetained {
		return fmt.Errorf("project id %.80q cannot have a bound of %d bytes", b.ID, b.Bytes)
	}
	return nil
}

// ProjectID returns the id of the project that has the bound.
func (b ProjectBound) ProjectID() string { return strings.TrimSuffix(b.ID, archiveSuffix) }

// ProjectBounds returns all bounds, including those of removed projects.
func (t *Metadata) ProjectBounds() []ProjectBound { return Find[ProjectBound](t, allBounds) }

// BoundOf returns the latest bound of the project with this id, or of an id that is joined with it. A project without an
// entry gets the default with the version 0.
func (t *Metadata) BoundOf(id string) ProjectBound {
	return t.latestBound(id, "", client.DefaultRetained)
}

// ArchiveBoundOf is like BoundOf for the project's backups, which have no bound by default. The result has the ID under
// which a change is stored.
func (t *Metadata) ArchiveBoundOf(id string) ProjectBound {
	b := t.latestBound(id, archiveSuffix, 0)
	b.ID = id + archiveSuffix
	return b
}

func (t *Metadata) latestBound(id, suffix string, defaultBytes int64) ProjectBound {
	latest := ProjectBound{ID: id + suffix, Bytes: defaultBytes}
	for _, joined := range t.JoinedIDs(id) {
		if b, _ := Lookup[ProjectBound](t, KeyOf(boundKind, joined+suffix)); b.Version > latest.Version {
			latest = b
		}
	}
	return latest
}

// For returns what the bound means for project p, without any use. A project of release 0.5.0 has no entry, and so no
// bound until an admin sets one, because the default could delete what the project has retained since.
func (b ProjectBound) For(p Project) client.ProjectRetained {
	switch {
	case b.Version == 0:
		return client.ProjectRetained{Default: true}
	case b.Bytes != client.DefaultRetained:
		return client.ProjectRetained{BoundBytes: b.Bytes}
	}
	return client.ProjectRetained{BoundBytes: 2 * min(p.Quota.SizeBytes, math.MaxInt64/2), Default: true}
}

// TeamOf returns the project against whose share of a counted limit the volume of that name counts. It returns "" for
// a volume outside the projects, and in a cluster with only one project, which has no other team to leave room for.
func (t *Metadata) TeamOf(volume string) string {
	if len(t.Projects()) < 2 {
		return ""
	}
	p, _ := t.ProjectOfName(volume)
	return p.Name
}
