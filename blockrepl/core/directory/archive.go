package directory

import (
	"cmp"
	"errors"
)

// ArchiveKey is the key of the cluster's one archive setting.
const ArchiveKey Key = "archive"

// Archive is the cluster's archive setting, which says where the servers send backups. It holds no secrets, only the
// paths of their files. Servers of 0.4.0 cannot read this entry, so package dirsync does not send it to those servers.
type Archive struct {
	Version uint64 `json:"version"`
	// Values holds the keys of the table [archive] that the operator has set, as text. It is empty once the setting
	// has been cleared.
	Values map[string]string `json:"values,omitempty"`
	// Address identifies the store, without the options of the URL that only say how to log in.
	Address string `json:"address,omitempty"`
	// Fingerprint identifies the encryption key without revealing it, so that a server can tell whether its key file
	// is the right one. It is "" if the archive is not encrypted.
	Fingerprint string `json:"fingerprint,omitempty"`
}

// Entry returns a as an entry of the directory.
func (a Archive) Entry() Entry { return Entry{Archive: &a} }

// IsSet reports whether the setting names an archive.
func (a *Archive) IsSet() bool { return len(a.Values) > 0 }

func (a *Archive) compare(o *Archive) int {
	return cmp.Or(cmp.Compare(a.Version, o.Version), compareEncoded(a, o))
}

func (a *Archive) check() error {
	if a.Version == 0 || a.IsSet() != (a.Address != "") {
		return errors.New("the archive setting lacks its version, its values or its address")
	}
	return nil
}

// noArchive is the setting of a cluster that never had one.
var noArchive = new(Archive)

// Archive returns the cluster's archive setting, which has version 0 if there never was one. The pointer stays the same
// until the setting changes, and the setting must not be modified.
func (t *Metadata) Archive() *Archive {
	if e, ok := t.Get(ArchiveKey); ok {
		return e.Archive
	}
	return noArchive
}
