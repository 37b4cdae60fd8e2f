package directory

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// ProjectJoin says that two ids mean one project, because two clusters have each created that project. It is an entry
// of its own, and no field of the list of projects.
type ProjectJoin struct {
	Pair    string `json:"id"` // the lower id, a dash, and the higher id
	Version uint64 `json:"version"`
	Undone  bool   `json:"undone,omitempty"`
}

// allJoins is the word under which the index lists every join.
const allJoins = "all"

func init() {
	Define(Kind[ProjectJoin]{
		Name:      "project_join",
		Key:       func(j *ProjectJoin) Key { return KeyOf("project_join", j.Pair) },
		Check:     (*ProjectJoin).check,
		Merge:     func(a, b *ProjectJoin) ProjectJoin { return *Later(cmp.Compare(a.Version, b.Version), a, b) },
		Overtakes: func(stored, sent *ProjectJoin) bool { return stored.Version > sent.Version },
		Index:     func(j *ProjectJoin) []string { return append(j.IDs(), allJoins) },
		Ballots: &Ballots[ProjectJoin]{
			Stamp:   func(j *ProjectJoin, b Ballot) { j.Version = b.Number },
			Version: func(j *ProjectJoin) uint64 { return j.Version },
		},
	})
}

// JoinOf returns the join of two ids.
func JoinOf(a, b string) ProjectJoin { return ProjectJoin{Pair: min(a, b) + "-" + max(a, b)} }

// IDs returns the two ids.
func (j *ProjectJoin) IDs() []string { return strings.Split(j.Pair, "-") }

func (j *ProjectJoin) check() error {
	if a, b, _ := strings.Cut(j.Pair, "-"); !client.ValidProjectID(a) || !client.ValidProjectID(b) || a >= b {
		return fmt.Errorf("%.80q is no pair of project ids", j.Pair)
	}
	return nil
}

// ProjectJoins returns all joins, including those that were undone.
func (t *Metadata) ProjectJoins() []ProjectJoin { return Find[ProjectJoin](t, allJoins) }

// JoinedIDs returns id, and then the ids that joins connect with it, the nearest first.
func (t *Metadata) JoinedIDs(id string) []string {
	ids := []string{id}
	for i := 0; i < len(ids) && client.ValidProjectID(id); i++ {
		for _, j := range Find[ProjectJoin](t, ids[i]) {
			if !j.Undone {
				ids = append(ids, slices.DeleteFunc(j.IDs(), func(other string) bool { return slices.Contains(ids, other) })...)
			}
		}
	}
	return ids
}

// OtherIDs returns the further ids for which ProjectWithID finds the project that has this id.
func (t *Metadata) OtherIDs(id string) (ids []string) {
	for _, other := range t.JoinedIDs(id)[1:] {
		if p, _ := t.ProjectWithID(other); p.ID == id {
			ids = append(ids, other)
		}
	}
	return ids
}
