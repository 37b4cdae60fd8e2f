package directory

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// ProjectsKey is the key of the entry that lists the projects.
	ProjectsKey Key = "projects"
	// ProjectsMax bounds the projects of a cluster.
	ProjectsMax = 256
)

// Project is a set of volume names with a quota.
type Project struct {
	// ID tells the project from an earlier or later one of the same name. Removed volumes and backups record it.
	ID       string              `json:"id"`
	Name     string              `json:"name"`
	Patterns access.Patterns     `json:"patterns"`
	Quota    client.ProjectQuota `json:"quota,omitzero"`
	// Since is when an earlier project of this name was removed, or zero. Only later certificates open this project.
	Since time.Time `json:"since,omitzero"`
}

// ProjectList is the one entry that holds all projects (rule N9). A merge keeps one whole list, so it cannot combine
// patterns that overlap.
type ProjectList struct {
	Promised Ballot    `json:"promised"` // the higher one wins a merge
	Version  Ballot    `json:"version,omitzero"`
	Projects []Project `json:"list,omitempty"` // sorted by name
	// Removed lists the newest removals of projects whose names are still free, oldest first. Forgotten is the time of the
	// latest removal that no longer fits into that list.
	Removed   []RemovedProject `json:"removed,omitempty"`
	Forgotten time.Time        `json:"forgotten,omitzero"`
}

func init() {
	Define(Kind[ProjectList]{
		Name:      "projects",
		Key:       func(*ProjectList) Key { return ProjectsKey },
		Check:     (*ProjectList).check,
		Large:     true,
		Merge:     (*ProjectList).merge,
		Overtakes: func(stored, sent *ProjectList) bool { return stored.Promised.Compare(sent.Promised) > 0 },
		Ballots: &Ballots[ProjectList]{
			Stamp: func(l *ProjectList, b Ballot) {
				l.Promised = b
				l.Version = b
			},
			Version:  func(l *ProjectList) uint64 { return l.Version.Number },
			Promise:  func(_ *ProjectList, b Ballot) ProjectList { return ProjectList{Promised: b} },
			Promised: func(l *ProjectList) Ballot { return l.Promised },
		},
	})
}

// Entry returns l as an entry of the directory.
func (l ProjectList) Entry() Entry { return EntryOf(l) }

func (l *ProjectList) merge(o *ProjectList) ProjectList {
	order := l.Version.Compare(o.Version)
	if order == 0 {
		order = cmp.Or(CompareEncoded(l.Projects, o.Projects), CompareEncoded(l.Removed, o.Removed), l.Forgotten.Compare(o.Forgotten))
	}
	merged := *l
	if order < 0 {
		merged = *o
	}
	merged.Promised = slices.MaxFunc([]Ballot{l.Promised, o.Promised}, Ballot.Compare)
	return merged
}

// check does not look for overlaps, because that is slow, and WithProject has done so.
func (l *ProjectList) check() error {
	if len(l.Projects) > ProjectsMax {
		return fmt.Errorf("a cluster can have at most %d projects", ProjectsMax)
	}
	for _, p := range l.Projects {
		if err := p.Check(); err != nil {
			return err
		}
	}
	return nil
}

// Check returns an error if the project is invalid by itself.
func (p *Project) Check() error {
	q := &p.Quota
	switch {
	case !client.ValidName(p.Name):
		return fmt.Errorf("project %.80q: a name has 1 to 64 letters, digits, dots, dashes and underscores, and begins with a letter or digit", p.Name)
	case !client.ValidProjectID(p.ID):
		return fmt.Errorf("project id %.80q: want %d hexadecimal digits in lower case", p.ID, client.ProjectIDDigits)
	case len(p.Patterns) == 0:
		return errors.New("a project needs a pattern for the names of its volumes")
	case min(q.SizeBytes, q.Volumes, q.Snapshots, q.IOPS, q.BandwidthBytes) < 0:
		return errors.New("a quota cannot be negative")
	}
	return p.Patterns.Check()
}

// WithProject returns a copy of list in which p is added, or replaces the project with its id. It returns an error if p
// is invalid, or if another project has its name or some of its volume names.
func WithProject(list []Project, p Project) ([]Project, error) {
	if err := p.Check(); err != nil {
		return nil, err
	}
	list = WithoutProject(list, p.ID)
	for _, other := range list {
		if other.Name == p.Name {
			return nil, fmt.Errorf("there is a project %s already", p.Name)
		}
		if example, overlap := p.Patterns.Overlap(other.Patterns); overlap {
			return nil, fmt.Errorf("a volume named %s would belong to project %s (%s) too; choose patterns that do not overlap", example, other.Name, other.Patterns)
		}
	}
	list = append(list, p)
	slices.SortFunc(list, func(a, b Project) int { return cmp.Compare(a.Name, b.Name) })
	return list, ProjectList{Projects: list}.Entry().Check()
}

// WithoutProject returns a copy of list without the project that has this id.
func WithoutProject(list []Project, id string) []Project {
	return slices.DeleteFunc(slices.Clone(list), func(p Project) bool { return p.ID == id })
}

// ProjectList returns the entry that lists the projects. It is zero if the cluster has never had a project.
func (t *Metadata) ProjectList() ProjectList {
	list, _ := Lookup[ProjectList](t, ProjectsKey)
	return list
}

// Projects returns the projects, sorted by name. The caller must not modify them.
func (t *Metadata) Projects() []Project { return t.ProjectList().Projects }

// Project returns the project of that name.
func (t *Metadata) Project(name string) (Project, bool) {
	return t.ProjectWhere(func(p Project) bool { return p.Name == name })
}

// ProjectWithID returns the project that has this id, or is joined with it.
func (t *Metadata) ProjectWithID(id string) (Project, bool) {
	for _, id := range t.JoinedIDs(id) {
		if p, found := t.ProjectWhere(func(p Project) bool { return p.ID == id }); found {
			return p, true
		}
	}
	return Project{}, false
}

// ProjectOfName returns the project to which a living volume of that name belongs.
func (t *Metadata) ProjectOfName(volume string) (Project, bool) {
	return t.ProjectWhere(func(p Project) bool { return p.Owns(volume) })
}

// ProjectOfVolume returns the project of a volume that the directory lists. A living volume belongs to the project of
// its present name. A removed or deleted volume belongs to the project that had it, whoever has its name now.
func (t *Metadata) ProjectOfVolume(id record.VolumeID) (Project, bool) {
	v, listed := t.Volume(id)
	switch {
	case !listed:
		return Project{}, false
	case v.IsRemoved():
		return t.ProjectWithID(v.Project)
	}
	return t.ProjectOfName(v.Name)
}

// ProjectOfBackup returns the project of an archived volume. projectID is from the volume's description in the archive.
// It counts only if the directory does not list the volume, as after the loss of the cluster.
func (t *Metadata) ProjectOfBackup(id record.VolumeID, projectID string) (Project, bool) {
	if _, listed := t.Volume(id); listed {
		return t.ProjectOfVolume(id)
	}
	return t.ProjectWithID(projectID)
}

// ProjectWhere returns the first project that passes the test.
func (t *Metadata) ProjectWhere(test func(Project) bool) (Project, bool) {
	list := t.Projects()
	if i := slices.IndexFunc(list, test); i >= 0 {
		return list[i], true
	}
	return Project{}, false
}

// Owns reports whether a living volume of that name belongs to the project. The scratch volume of a drill belongs to no
// project, whatever the patterns, because it holds the data of any volume.
func (p *Project) Owns(name string) bool {
	id, isDrill := strings.CutPrefix(name, client.DrillName(""))
	return p.Patterns.Owns(name) && !(isDrill && new(record.VolumeID).UnmarshalText([]byte(id)) == nil)
}
