package backupmeta

import (
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// ArchiveKey is the key of the cluster's one archive setting.
const ArchiveKey directory.Key = "archive"

// Archive is the cluster's archive setting, which says where the servers send backups. It holds no secrets, only the
// paths of their files.
type Archive struct {
	Promised directory.Ballot `json:"promised,omitzero"` // the higher one wins a merge
	// Version and Token are the ballot of the command that has stored this setting.
	Version uint64 `json:"version"`
	Token   uint64 `json:"token,omitempty"`
	// Values holds the keys of the table [archive] that the operator has set, as text. It is empty once the setting
	// has been cleared.
	Values map[string]string `json:"values,omitempty"`
	// Address identifies the store, without the options of the URL that only say how to log in.
	Address string `json:"address,omitempty"`
	// Fingerprint identifies the encryption key without revealing it, so that a server can tell whether its key file
	// is the right one. It is "" if the archive is not encrypted.
	Fingerprint string `json:"fingerprint,omitempty"`
}

func init() {
	directory.Define(directory.Kind[Archive]{
		Name:      "archive",
		Key:       func(*Archive) directory.Key { return ArchiveKey },
		Check:     (*Archive).check,
		Merge:     (*Archive).merge,
		Overtakes: func(stored, sent *Archive) bool { return stored.Promised.Compare(sent.Promised) > 0 },
		Ballots: &directory.Ballots[Archive]{
			Stamp: func(a *Archive, b directory.Ballot) {
				a.Promised = b
				a.Version = b.Number
				a.Token = b.Token
			},
			Version:  func(a *Archive) uint64 { return a.Version },
			Promise:  func(_ *Archive, b directory.Ballot) Archive { return Archive{Promised: b} },
			Promised: func(a *Archive) directory.Ballot { return a.Promised },
		},
	})
}

// Entry returns a as an entry of the directory.
func (a Archive) Entry() directory.Entry { return directory.EntryOf(a) }

// IsSet reports whether the setting names an archive.
func (a *Archive) IsSet() bool { return len(a.Values) > 0 }

// Ballot returns the ballot of the command that has stored this setting.
func (a *Archive) Ballot() directory.Ballot {
	return directory.Ballot{Number: a.Version, Token: a.Token}
}

func (a *Archive) merge(o *Archive) Archive {
	first := *a
	second := *o
	first.Promised = slices.MaxFunc([]directory.Ballot{a.Promised, o.Promised}, directory.Ballot.Compare)
	second.Promised = first.Promised
	return directory.Later(a.Ballot().Compare(o.Ballot()), first, second)
}

func (a *Archive) check() error {
	if a.Version == 0 && (a.IsSet() || a.Promised.Number == 0) || a.IsSet() != (a.Address != "") {
		return errors.New("the archive setting lacks its version, its values or its address")
	}
	return nil
}

// noArchive is the setting of a cluster that never had one.
var noArchive = new(Archive)

// ArchiveIn returns the cluster's archive setting, which has version 0 if there never was one. The pointer stays the same
// until the entry changes, and the setting must not be modified.
func ArchiveIn(t *directory.Metadata) *Archive {
	if e, ok := t.Get(ArchiveKey); ok {
		return directory.As[Archive](e)
	}
	return noArchive
}
