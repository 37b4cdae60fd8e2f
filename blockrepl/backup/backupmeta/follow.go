package backupmeta

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Follow is the operator's policy to keep standbys of the volumes in an archive.
type Follow struct {
	ID      string `json:"id"` // derived from the archive's location; a word without commas
	Version uint64 `json:"version"`
	URL     string `json:"url"`
	KeyFile string `json:"key_file,omitempty"` // the archive's key, on every server; "": the key of the server's own archive
	// Patterns select the volumes that get a standby; nil selects all.
	Patterns []string `json:"patterns,omitempty"`
	Copies   int      `json:"copies,omitempty"` // the copies of each standby; 0: as many as its source has
	// WithSettings brings the archive's settings along.
	WithSettings bool `json:"with_settings,omitempty"`
	// Stopped ends the policy. Its standbys stay as they are, and activating a standby still reads the archive.
	Stopped bool `json:"stopped,omitempty"`
	// Findings is written by the server that carries out the policy, not by the operator.
	Findings Findings `json:"findings,omitzero"`
}

// Findings says how the standbys differed from the archived volumes when the archive was last read. It is kept in the
// directory so that every server still knows it after the archive is lost.
type Findings struct {
	Number uint64 `json:"number,omitempty"` // the version of the findings, within one Follow.Version
	Unmet  []Wish `json:"unmet,omitempty"`
	// Omitted counts the unmet wishes (missing standbys) that are left out of Unmet, because the entry has no room.
	Omitted int `json:"omitted,omitempty"`
	// Spare lists the standbys that are no longer needed, because their source volume was replaced or has another
	// standby.
	Spare []record.VolumeID `json:"spare,omitempty"`
}

// Wish says that an archived volume should have a standby with its name.
type Wish struct {
	Name    string          `json:"name,omitempty"` // "" if the volume's description cannot be read
	Source  record.VolumeID `json:"source"`
	Standby record.VolumeID `json:"standby,omitzero"` // zero if the volume has no standby
	Why     string          `json:"why,omitempty"`    // why the wish is not met
}

// whyRunesMax bounds a stored Wish.Why.
const whyRunesMax = 300

// WithFindings returns the policy with as much of found as fits into its entry, and whether the findings changed. Unmet
// wishes get the room before spare standbys, because an activation that overlooks a spare standby does no harm.
func (f Follow) WithFindings(found Findings) (next Follow, changed bool) {
	next = f
	next.Findings = Findings{Number: f.Findings.Number, Omitted: found.Omitted}
	const reserve = 100 // bytes for the JSON names of the lists, and for numbers that grow
	room := directory.EntryBytesMax - len(directory.Encode(next.Entry())) - reserve
	fits := func(item any) bool {
		room -= len(directory.Encode(item)) + 1
		return room >= 0
	}
	for _, w := range found.Unmet {
		w.Why = fmt.Sprintf("%.*s", whyRunesMax, w.Why)
		if fits(w) {
			next.Findings.Unmet = append(next.Findings.Unmet, w)
		} else {
			next.Findings.Omitted++
		}
	}
	for _, id := range found.Spare {
		if fits(id) {
			next.Findings.Spare = append(next.Findings.Spare, id)
		}
	}
	changed = directory.CompareEncoded(next.Findings, f.Findings) != 0
	if changed {
		next.Findings.Number++
	}
	return next, changed
}

// allPolicies is the word under which the index lists every policy.
const allPolicies = "all"

func init() {
	directory.Define(directory.Kind[Follow]{
		Name:      "follow",
		Key:       func(f *Follow) directory.Key { return FollowKey(f.ID) },
		Check:     (*Follow).check,
		Merge:     (*Follow).merge,
		Overtakes: func(stored, sent *Follow) bool { return stored.comparePolicies(sent) > 0 },
		Index:     func(*Follow) []string { return []string{allPolicies} },
		Ballots: &directory.Ballots[Follow]{
			Stamp:   func(f *Follow, b directory.Ballot) { f.Version = b.Number },
			Version: func(f *Follow) uint64 { return f.Version },
		},
	})
}

// FollowKey returns the key of the standby policy with that id.
func FollowKey(id string) directory.Key { return directory.Key("follow " + id) }

// Entry returns f as an entry of the directory.
func (f Follow) Entry() directory.Entry { return directory.EntryOf(f) }

// merge keeps WithSettings even if a server of 0.5.0 has stored later findings for the same version.
func (f *Follow) merge(o *Follow) Follow {
	a := *f
	b := *o
	if a.Version == b.Version {
		a.WithSettings = a.WithSettings || b.WithSettings
		b.WithSettings = a.WithSettings
	}
	return directory.Later(a.compare(&b), a, b)
}

func (f *Follow) compare(o *Follow) int {
	return cmp.Or(f.comparePolicies(o), cmp.Compare(f.Findings.Number, o.Findings.Number))
}

// comparePolicies orders two versions of a policy by what the operator has set, and ignores their Findings.
func (f *Follow) comparePolicies(o *Follow) int {
	a := *f
	b := *o
	a.Findings = Findings{}
	b.Findings = Findings{}
	a.WithSettings = false // see merge
	b.WithSettings = false
	return cmp.Or(cmp.Compare(a.Version, b.Version), directory.CompareEncoded(a, b))
}

func (f *Follow) check() error {
	if f.ID == "" || f.URL == "" {
		return errors.New("it lacks its id or URL")
	}
	return nil
}

// FollowIn returns the standby policy with that id.
func FollowIn(t *directory.Metadata, id string) (Follow, bool) {
	return directory.Lookup[Follow](t, FollowKey(id))
}

// Follows returns the standby policies sorted by id, stopped ones included.
func Follows(t *directory.Metadata) []Follow { return directory.Find[Follow](t, allPolicies) }
