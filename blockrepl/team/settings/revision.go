package settings

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// Revision is the directory's entry that dates the last change of one project (rule C2). The list of projects cannot
// do that, because its version means nothing in another cluster.
// Invariant: exactly one of Project and Removed is set, and has the ID.
type Revision struct {
	ID string `json:"id"`
	// Version is when the change was noticed, in microseconds since 1970. A project's first revision has 1, so that an
	// upgrade does not look like a change.
	Version uint64                    `json:"version"`
	Project *directory.Project        `json:"project,omitempty"`
	Removed *directory.RemovedProject `json:"removed,omitempty"`
	Adopted bool                      `json:"adopted,omitempty"` // the change has come from an archive
}

const (
	revisionKind = "project_revision"
	// allRevisions is the word under which the index lists every revision.
	allRevisions = "all"
)

func init() {
	directory.Define(directory.Kind[Revision]{
		Name:  revisionKind,
		Key:   func(r *Revision) directory.Key { return directory.KeyOf(revisionKind, r.ID) },
		Check: (*Revision).check,
		Merge: func(a, b *Revision) Revision { return *directory.Later(cmp.Compare(a.Version, b.Version), a, b) },
		Index: func(*Revision) []string { return []string{allRevisions} },
	})
}

func (r *Revision) check() error {
	switch {
	case r.Project != nil && r.Removed == nil && r.Project.ID == r.ID:
		return r.Project.Check()
	case r.Project == nil && r.Removed != nil && r.Removed.ID == r.ID && client.ValidProjectID(r.ID) && client.ValidName(r.Removed.Name):
		return nil
	}
	return fmt.Errorf("the revision of project %.80q must have either that project or its removal", r.ID)
}

func (r *Revision) name() string {
	if r.Project != nil {
		return r.Project.Name
	}
	return r.Removed.Name
}

// revisionOf returns zero for a project without a revision.
func revisionOf(t *directory.Metadata, id string) Revision {
	r, _ := directory.Lookup[Revision](t, directory.KeyOf(revisionKind, id))
	return r
}

// Revise returns a new revision for each project that differs from its last revision.
func Revise(t *directory.Metadata, now time.Time) (entries []directory.Entry) {
	add := func(r Revision) {
		r.Version = 1
		if last := revisionOf(t, r.ID).Version; last > 0 {
			r.Version = max(last+1, uint64(max(0, now.UnixMicro())))
		}
		entries = append(entries, directory.EntryOf(r))
	}
	list := t.ProjectList()
	seen := map[string]bool{}
	for _, p := range list.Projects {
		seen[p.ID] = true
		if directory.CompareEncoded(revisionOf(t, p.ID).Project, &p) != 0 {
			add(Revision{ID: p.ID, Project: &p})
		}
	}
	for _, removed := range slices.Backward(list.Removed) {
		if !seen[removed.ID] && revisionOf(t, removed.ID).Removed == nil {
			add(Revision{ID: removed.ID, Removed: &removed})
		}
		seen[removed.ID] = true
	}
	for _, r := range directory.Find[Revision](t, allRevisions) {
		if p := r.Project; p != nil && !seen[r.ID] { // the list forgets a removal when the name is used again
			add(Revision{ID: r.ID, Removed: &directory.RemovedProject{ID: r.ID, Name: p.Name, Since: p.Since, Time: now.UTC()}})
		}
	}
	return entries
}

// HasAdoptedQuota reports whether the quota of p has come from an archive, and not from an admin of this cluster.
func HasAdoptedQuota(t *directory.Metadata, p directory.Project) bool {
	r := revisionOf(t, p.ID)
	return r.Adopted && r.Project != nil && r.Project.Quota == p.Quota
}
