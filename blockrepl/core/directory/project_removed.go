package directory

import (
	"encoding/json"
	"math"
	"slices"
	"time"
)

// A certificate is made without the cluster, so it can name a project only by its name. To keep the certificates of a
// removed project out of a later project of that name, the list of projects remembers when each name became free.

// removedProjectsMax bounds ProjectList.Removed.
const removedProjectsMax = 64

// RemovedProject is what the list of projects remembers of a removed one.
type RemovedProject struct {
	ID    string    `json:"id"`
	Name  string    `json:"name"`
	Since time.Time `json:"since,omitzero"` // as in Project
	Time  time.Time `json:"time"`           // when it was removed
}

// Next returns the list that follows l, if a command changes the projects at the time now.
func (l ProjectList) Next(projects []Project, now time.Time) ProjectList {
	next := ProjectList{Removed: slices.Clone(l.Removed), Forgotten: l.Forgotten}
	has := func(list []Project, id string) bool {
		return slices.ContainsFunc(list, func(p Project) bool { return p.ID == id })
	}
	for _, p := range l.Projects {
		if !has(projects, p.ID) {
			next.Removed = append(next.Removed, RemovedProject{ID: p.ID, Name: p.Name, Since: p.Since, Time: latest(now.UTC(), p.Since)})
		}
	}
	for _, p := range projects {
		if !has(l.Projects, p.ID) {
			p.Since = latest(next.sinceOfNew(p), p.Since) // a project from an archive brings its own
			next.Removed = slices.DeleteFunc(next.Removed, func(r RemovedProject) bool { return r.Name == p.Name })
		}
		next.Projects = append(next.Projects, p)
	}
	for len(next.Removed) > removedProjectsMax || len(next.Removed) > 0 && next.isTooLong() {
		next.Forgotten = latest(next.Forgotten, next.Removed[0].Time)
		next.Removed = next.Removed[1:]
	}
	return next
}

// isTooLong reports whether the list may exceed its entry, once it has its ballot.
func (l ProjectList) isTooLong() bool {
	l.Version = Ballot{Number: math.MaxUint64, Token: math.MaxUint64}
	l.Promised = l.Version
	encoded, _ := json.Marshal(l.Entry()) // Entry.Check reports an error
	return len(encoded) > largeEntryBytesMax
}

// sinceOfNew returns Project.Since for a new project. A project that returns with its id gets its certificates back.
func (l ProjectList) sinceOfNew(p Project) time.Time {
	i := slices.IndexFunc(l.Removed, func(r RemovedProject) bool { return r.Name == p.Name })
	switch {
	case i < 0:
		return l.Forgotten
	case l.Removed[i].ID == p.ID:
		return l.Removed[i].Since
	}
	return l.Removed[i].Time
}

func latest(a, b time.Time) time.Time { return slices.MaxFunc([]time.Time{a, b}, time.Time.Compare) }

// CertifiedProjects returns the projects of a certificate that has these names and was issued at that time. It replaces
// the name of a removed project by words that no project can have as its name. It does not drop that name, because a
// certificate without projects is not limited at all.
func (t *Metadata) CertifiedProjects(names []string, issued time.Time) []string {
	names = slices.Clone(names)
	for i, name := range names {
		if p, _ := t.Project(name); issued.Before(p.Since) {
			names[i] = name + " (removed)"
		}
	}
	return names
}
