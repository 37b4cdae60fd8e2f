package settings

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a restore of all volumes, and a standby site. Does: compares an archive's settings with the directory.
// Goes to: package settingsync, which stores the result.

// Volumes describes the volumes that the settings accompany.
type Volumes struct {
	// Projects has the names of the archived volumes' projects, by id.
	Projects map[string]string
	// Movable has this cluster's volumes that may change their project, such as its standbys (rule C3).
	Movable map[record.VolumeID]bool
}

// Input is what NewPlan needs besides the directory.
type Input struct {
	Volumes
	Archived Settings
	// Replaces is set if this cluster takes the place and the name of the archive's cluster. Only then can the certificates
	// of that cluster's servers be valid here.
	Replaces bool
	Servers  []record.ServerID // of this cluster
	Now      time.Time
}

// Plan says how a directory takes over the settings of an archive.
type Plan struct {
	// These entries are new to the directory. Revisions must be stored after List.
	Revocations, Certificates, Joins, Bounds, Revisions []directory.Entry
	List                                                directory.ProjectList
	// These are the names of the projects in which List differs.
	Created, Changed, Removed []string
	Problems                  []Problem
}

// Problem is a setting that the cluster cannot take over.
type Problem struct {
	Text string
	Next client.Advice
	// Urgent is set if the archive has the setting, and it is a revocation or one of Volumes.Projects.
	Urgent bool
}

// NewPlan returns the plan for a directory. A project that does not fit holds up no other project.
func NewPlan(t *directory.Metadata, in *Input) *Plan {
	p := new(Plan)
	p.addRevocations(t, in)
	p.addCertificates(t, in)
	t, _ = t.Merge(Revise(t, in.Now)...)
	t, p.Joins = t.Merge(entriesOf(in.Archived.Joins)...)
	t, p.Bounds = t.Merge(entriesOf(in.Archived.Bounds)...)
	changes := laterChanges(t, in)
	rejected := map[string]bool{}
	for {
		projects, culprit, problem := apply(t, changes, in.Movable)
		if problem == nil {
			p.setProjects(t, projects, changes, in.Now)
			break
		}
		problem.Urgent = in.needs(t, changes[culprit].ID)
		p.Problems = append(p.Problems, *problem)
		for _, id := range t.JoinedIDs(changes[culprit].ID) {
			rejected[id] = true
		}
		changes = slices.Delete(changes, culprit, culprit+1)
	}
	for _, id := range slices.Sorted(maps.Keys(in.Projects)) {
		if !rejected[id] && !slices.ContainsFunc(t.JoinedIDs(id), func(id string) bool { return indexOf(p.List.Projects, id) >= 0 }) {
			p.noteLacking(id, in)
		}
	}
	return p
}

// needs reports whether one of the archived volumes belongs to the project with this id.
func (v *Volumes) needs(t *directory.Metadata, id string) bool {
	return slices.ContainsFunc(t.JoinedIDs(id), func(id string) bool { return v.Projects[id] != "" })
}

func indexOf(projects []directory.Project, id string) int {
	return slices.IndexFunc(projects, func(p directory.Project) bool { return p.ID == id })
}

// laterChanges returns the archived revisions that are later than the cluster's, with the ids and names that their
// projects have here. Those that the volumes need come first, so that they win a conflict.
func laterChanges(t *directory.Metadata, in *Input) []Revision {
	var needed, others []Revision
	settled := map[string]bool{}
	for _, r := range slices.SortedStableFunc(slices.Values(in.Archived.Projects), func(a, b Revision) int { return cmp.Compare(b.Version, a.Version) }) {
		ids := []string{r.ID} // a removal holds for its own id only, because a project may be joined with one that was removed
		if own, found := t.ProjectWithID(r.ID); r.Project != nil && found {
			r.Project = new(*r.Project)
			r.Project.ID = own.ID
			r.Project.Name = own.Name // which this cluster's certificates have
			r.Project.Since = own.Since
			r.ID = own.ID
			ids = []string{own.ID}
		} else if r.Project != nil {
			ids = t.JoinedIDs(r.ID)
		}
		outranks := func(id string) bool {
			own := revisionOf(t, id)
			return own.Version >= r.Version && (id == r.ID || !own.Adopted)
		}
		if settled[r.ID] || slices.ContainsFunc(ids, outranks) {
			continue
		}
		for _, id := range ids {
			settled[id] = true
		}
		if in.needs(t, r.ID) {
			needed = append(needed, r)
		} else {
			others = append(others, r)
		}
	}
	return append(needed, others...)
}

// apply returns the projects after all changes, or the index of a change that does not fit. It makes the changes
// together, because a pattern may have moved from one project to another.
func apply(t *directory.Metadata, changes []Revision, movable map[record.VolumeID]bool) (projects []directory.Project, culprit int, _ *Problem) {
	if len(changes) == 0 {
		return t.Projects(), 0, nil
	}
	changeOf := func(id string) int { return slices.IndexFunc(changes, func(r Revision) bool { return r.ID == id }) }
	projects = slices.DeleteFunc(slices.Clone(t.Projects()), func(p directory.Project) bool { return changeOf(p.ID) >= 0 })
	for i, r := range changes {
		if r.Project == nil {
			continue
		}
		if hasName(projects, r.name()) {
			return nil, i, namesake(r.name(), r.ID)
		}
		var err error
		if projects, err = directory.WithProject(projects, *r.Project); err != nil {
			return nil, i, &Problem{Text: fmt.Sprintf("the archive's project %s does not fit into this cluster: %v", r.name(), err),
				Next: finding.Advise("change the projects that are in its way; see %v", finding.Run("project list"))}
		}
	}
	for _, v := range t.VolumesWhere(func(v *directory.Volume) bool { return v.State == directory.Living && !movable[v.ID] }) {
		before, _ := t.ProjectOfName(v.Name)
		after := ""
		if i := slices.IndexFunc(projects, func(p directory.Project) bool { return p.Owns(v.Name) }); i >= 0 {
			after = projects[i].ID
		}
		if after != before.ID {
			i := max(changeOf(after), changeOf(before.ID))
			return nil, i, &Problem{Text: fmt.Sprintf("the archive's change of project %s would move %s, a volume of this cluster, into or out of that project", changes[i].name(), v.Name),
				Next: finding.Advise("rename or remove the volume; or, to let it move: %v", commandFor(&changes[i], indexOf(t.Projects(), changes[i].ID) >= 0))}
		}
	}
	return projects, 0, nil
}

func hasName(projects []directory.Project, name string) bool {
	return slices.ContainsFunc(projects, func(p directory.Project) bool { return p.Name == name })
}

func namesake(name, id string) *Problem {
	return &Problem{Text: fmt.Sprintf("project %s has another id in the archive (%s), so its team does not get those backups", name, id),
		Next: finding.If("both are the same team's project", finding.Run("project join", name))}
}

// commandFor returns the command with which an admin makes the change r. It has all limits, because the admin's change
// is then the later one.
func commandFor(r *Revision, exists bool) client.Advice {
	if r.Project == nil {
		return finding.Run("project remove", r.name(), "--keep-volumes")
	}
	words := []string{r.name(), "--volumes", strings.Join(r.Project.Patterns, ",")}
	q := r.Project.Quota
	limits := map[string]int64{"--quota": q.SizeBytes, "--max-volumes": q.Volumes, "--max-snapshots": q.Snapshots, "--max-iops": q.IOPS, "--max-bandwidth": q.BandwidthBytes}
	for _, flag := range slices.Sorted(maps.Keys(limits)) {
		if limits[flag] > 0 {
			words = append(words, flag, fmt.Sprint(limits[flag]))
		} else if exists {
			words = append(words, flag, "off")
		}
	}
	if exists {
		return finding.Run("project set", words...)
	}
	return finding.Run("project create", append(words, "--project-id", r.ID)...)
}

// setProjects completes the plan for the changes, whose result is projects.
func (p *Plan) setProjects(t *directory.Metadata, projects []directory.Project, changes []Revision, now time.Time) {
	was := t.ProjectList()
	was.Removed = slices.Clone(was.Removed)
	for _, r := range changes { // the certificates of a removed project must open no later project here either
		if r.Removed == nil || hasName(was.Projects, r.name()) || hasName(projects, r.name()) {
			continue
		}
		if i := slices.IndexFunc(was.Removed, func(x directory.RemovedProject) bool { return x.Name == r.name() }); i < 0 {
			was.Removed = append(was.Removed, *r.Removed)
		} else if r.Removed.Time.After(was.Removed[i].Time) {
			was.Removed[i] = *r.Removed
		}
	}
	slices.SortStableFunc(was.Removed, func(a, b directory.RemovedProject) int { return a.Time.Compare(b.Time) })
	p.List = was.Next(projects, now)
	for _, r := range changes {
		if r.Project != nil {
			r.Project = new(p.List.Projects[indexOf(p.List.Projects, r.ID)]) // Next may have raised Since
		}
		r.Adopted = true
		p.Revisions = append(p.Revisions, directory.EntryOf(r))
		switch i := indexOf(was.Projects, r.ID); {
		case i < 0 && r.Project != nil:
			p.Created = append(p.Created, r.name())
		case i < 0:
		case r.Project == nil:
			p.Removed = append(p.Removed, was.Projects[i].Name)
		case directory.CompareEncoded(r.Project, &was.Projects[i]) != 0:
			p.Changed = append(p.Changed, r.name())
		}
	}
}

// noteLacking explains why the cluster will lack the project of an archived volume.
func (p *Plan) noteLacking(id string, in *Input) {
	name := in.Projects[id]
	i := slices.IndexFunc(in.Archived.Projects, func(r Revision) bool { return r.ID == id })
	switch {
	case i >= 0 && in.Archived.Projects[i].Removed != nil: // the volume's description is older than the removal
	case hasName(p.List.Projects, name):
		p.Problems = append(p.Problems, *namesake(name, id))
	case i >= 0:
		p.Problems = append(p.Problems, Problem{Text: fmt.Sprintf("project %s was removed in this cluster, but has volumes in the archive", name),
			Next: commandFor(&in.Archived.Projects[i], false), Urgent: true})
	default:
		p.Problems = append(p.Problems, Problem{Text: fmt.Sprintf("the archive lacks the patterns and the quota of project %s, as if release 0.5.0 had made the backups", name),
			Next: finding.Advise("create the project, and then give it its backups: %v", finding.Run("project join", name))})
	}
}
