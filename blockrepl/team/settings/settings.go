// Package settings says which of a cluster's settings are backed up, and how another cluster takes them over. It does no
// I/O; package backup/settingsync does that.
//
// # Rules
//
//   - C1. Settings merge like the directory. So it does not matter which server has stored a backup of them, how old that
//     backup is, or how often it is read. An empty cluster that has the lost one's name erases nothing.
//   - C2. Of two changes of a project, the later one wins, whichever cluster has made it.
//   - C3. No volume that a cluster uses for itself enters or leaves a project through another cluster's settings.
//   - C4. Only an admin says that two ids mean one project. Equal names prove nothing.
//   - C5. No revocation from an archive locks out a server of this cluster, a certificate that only this cluster
//     lists, or one that is yet to be issued.
//
// # Files
//
//	settings.go     Settings, and its format
//	revision.go     the entry that dates a project's last change
//	plan.go         which projects a cluster takes over
//	revocations.go  which revocations it takes over
//	certificates.go the list of who has which certificate
package settings

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/plain"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// Settings is the part of a cluster's directory that outlives the cluster. Its format is its JSON. The archive's object
// around it has the version.
type Settings struct {
	Projects     []Revision               `json:"projects,omitempty"`
	Joins        []directory.ProjectJoin  `json:"joins,omitempty"`
	Bounds       []directory.ProjectBound `json:"bounds,omitempty"`
	Revocations  []directory.Revocation   `json:"revocations,omitempty"`
	Certificates []directory.Issuance     `json:"certificates,omitempty"`
}

// versionMax bounds a version from an archive, so that a later change can exceed that version.
const versionMax = 1 << 62

// Of returns the settings in a directory. A change of a project appears only once the result of Revise is stored.
func Of(t *directory.Metadata) Settings {
	t, _ = t.Merge(entriesOf(retirements(t))...)
	s := Settings{Projects: directory.Find[Revision](t, allRevisions), Joins: t.ProjectJoins(), Bounds: t.ProjectBounds(), Revocations: t.Revocations(), Certificates: certificatesOf(t)}
	for i := range s.Projects {
		s.Projects[i].Adopted = false
	}
	return s
}

// IsEmpty reports whether there is nothing to back up.
func (s Settings) IsEmpty() bool {
	return len(s.Projects)+len(s.Joins)+len(s.Bounds)+len(s.Revocations)+len(s.Certificates) == 0
}

// Merge returns the newest version of each setting in s and other (rule C1).
func (s Settings) Merge(other Settings) Settings {
	t, _ := new(directory.Metadata).Merge(slices.Concat(s.entries(), other.entries())...)
	return Of(t)
}

func (s Settings) entries() []directory.Entry {
	return slices.Concat(entriesOf(s.Projects), entriesOf(s.Joins), entriesOf(s.Bounds), entriesOf(s.Revocations), entriesOf(s.Certificates))
}

func entriesOf[T any](values []T) (entries []directory.Entry) {
	for _, value := range values {
		entries = append(entries, directory.EntryOf(value))
	}
	return entries
}

// Encode returns the bytes for an archive. Equal settings give equal bytes.
func (s Settings) Encode() []byte { return directory.Encode(s) }

// Decode parses and validates the result of Encode.
func Decode(content []byte) (s Settings, err error) {
	err = json.Unmarshal(content, &s)
	plain.Clean(&s)
	for _, e := range s.entries() {
		err = cmp.Or(err, e.Check())
	}
	if slices.ContainsFunc(s.Projects, func(r Revision) bool { return r.Version > versionMax }) ||
		slices.ContainsFunc(s.Bounds, func(b directory.ProjectBound) bool { return b.Version > versionMax }) ||
		slices.ContainsFunc(s.Joins, func(j directory.ProjectJoin) bool { return j.Version > versionMax }) {
		err = fmt.Errorf("a version is above %d", uint64(versionMax))
	}
	if err != nil {
		return Settings{}, plain.Error(err)
	}
	return s, nil
}
