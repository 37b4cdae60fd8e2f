package directory

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// TemplatesID is the id of the one TemplateList.
	TemplatesID = "all"
	// TemplatesMax bounds the templates of a cluster.
	TemplatesMax = 256
)

// TemplatesKey is the key of the entry that lists the templates.
var TemplatesKey = KeyOf("templates", TemplatesID)

// Template is a snapshot that an admin has published, so that the operators of other projects may clone it.
type Template struct {
	Volume    record.VolumeID `json:"volume"`
	Snapshot  string          `json:"snapshot"`
	Seq       uint64          `json:"seq"` // tells the snapshot from a later one of its name
	SizeBytes int64           `json:"size"`
	Time      time.Time       `json:"time"`
	Projects  []string        `json:"projects,omitempty"` // their ids; without any, all projects
}

// TemplateList is the setting that holds all templates.
type TemplateList struct {
	ID        string     `json:"id"`
	Version   uint64     `json:"version"`
	Templates []Template `json:"list,omitempty"`
}

func init() {
	Define(Kind[TemplateList]{
		Name:      "templates",
		Key:       func(*TemplateList) Key { return TemplatesKey },
		Check:     (*TemplateList).check,
		Large:     true,
		Overtakes: func(stored, sent *TemplateList) bool { return stored.Version > sent.Version },
		Merge:     func(a, b *TemplateList) TemplateList { return *Later(cmp.Compare(a.Version, b.Version), a, b) },
		Ballots: &Ballots[TemplateList]{
			Stamp:   func(l *TemplateList, b Ballot) { l.Version = b.Number },
			Version: func(l *TemplateList) uint64 { return l.Version },
		},
	})
}

func (l *TemplateList) check() error {
	if l.ID != TemplatesID {
		return fmt.Errorf("the list of templates has the id %.20q", l.ID)
	}
	if len(l.Templates) > TemplatesMax {
		return fmt.Errorf("a cluster can have at most %d templates", TemplatesMax)
	}
	return nil
}

// TemplateList returns the entry that lists the templates. The caller must not modify them.
func (t *Metadata) TemplateList() TemplateList {
	list, _ := Lookup[TemplateList](t, TemplatesKey)
	list.ID = TemplatesID
	return list
}

// TemplatesIn returns the templates of living volumes that are published to one of the projects in scope.
func (t *Metadata) TemplatesIn(scope Scope) (list []Template) {
	inScope := func(id string) bool {
		p, _ := t.ProjectWithID(id)
		return scope.HasProject(p.Name)
	}
	hasAny := !scope.Limited() || slices.ContainsFunc(t.Projects(), func(p Project) bool { return scope.HasProject(p.Name) })
	for _, m := range t.TemplateList().Templates {
		v, listed := t.Volume(m.Volume)
		if listed && v.State == Living && (len(m.Projects) == 0 && hasAny || slices.ContainsFunc(m.Projects, inScope)) {
			list = append(list, m)
		}
	}
	return list
}

// IsPublished reports whether the snapshot of a volume with that record number is among TemplatesIn(scope).
func (t *Metadata) IsPublished(scope Scope, id record.VolumeID, seq uint64) bool {
	return slices.ContainsFunc(t.TemplatesIn(scope), func(m Template) bool { return m.Volume == id && m.Seq == seq })
}
