package directory

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"
)

// The cluster lists the certificates of which it has learned. The list grants nothing, and no revocation depends on it,
// because the CA can make a certificate without telling any server.

const (
	// IssuancesMax bounds the listed certificates. When the list is full, it drops the expired ones, and takes no new one
	// if there are none.
	IssuancesMax = 10_000
	// expiredKept is how long an expired certificate stays in a list that is not full.
	expiredKept = 90 * 24 * time.Hour

	issuanceKind = "issuance"
	cutoffKind   = "issuance_cutoff"
	everyone     = "all" // the one word in the index of issuances
)

// ErrIssuancesFull means that the list of certificates has no room.
var ErrIssuancesFull = fmt.Errorf("the cluster's list of certificates is full, with %d that have not expired", IssuancesMax)

// Issuance is the entry for one certificate. All its fields come from the certificate, so two servers that learn of it
// at the same time write the same entry.
type Issuance struct {
	ID       string    `json:"id"`
	Version  uint64    `json:"version"` // 0 while the cluster knows the certificate only from an archive, otherwise 1
	Role     string    `json:"role"`
	Name     string    `json:"name"`
	Serial   string    `json:"serial"` // in hexadecimal
	Issued   time.Time `json:"issued"`
	Begins   time.Time `json:"begins"`
	Ends     time.Time `json:"ends"`
	Projects []string  `json:"projects,omitempty"` // the names of the projects to which it is limited
}

// IssuanceCutoff is the entry that deletes the issuances of expired certificates (rule N13). Its ID is "".
type IssuanceCutoff struct {
	ID string `json:"id"`
	// Seconds is a Unix time. The certificates that have expired before it are no longer listed.
	Seconds uint64 `json:"version"`
}

func init() {
	Define(Kind[Issuance]{
		Name:     issuanceKind,
		Key:      func(i *Issuance) Key { return KeyOf(issuanceKind, i.ID) },
		Check:    (*Issuance).check,
		Merge:    func(a, b *Issuance) Issuance { return *Later(cmp.Compare(a.Version, b.Version), a, b) },
		Index:    func(*Issuance) []string { return []string{everyone} },
		Owner:    func(*Issuance) Key { return KeyOf(cutoffKind, "") },
		Obsolete: func(i *Issuance, owner Entry) bool { return As[IssuanceCutoff](owner).drops(*i) },
	})
	Define(Kind[IssuanceCutoff]{
		Name:  cutoffKind,
		Key:   func(c *IssuanceCutoff) Key { return KeyOf(cutoffKind, c.ID) },
		Check: func(*IssuanceCutoff) error { return nil },
		Merge: func(a, b *IssuanceCutoff) IssuanceCutoff { return *Later(cmp.Compare(a.Seconds, b.Seconds), a, b) },
	})
}

func (c IssuanceCutoff) drops(i Issuance) bool { return i.Ends.Unix() < int64(c.Seconds) }

// issuanceID includes the name, because two CAs of another tool may use the same serial number.
func (c Certificate) issuanceID() string { return c.Serial + " " + c.Name }

// IssuanceKey returns the key of the certificate's issuance.
func (c Certificate) IssuanceKey() Key { return KeyOf(issuanceKind, c.issuanceID()) }

// IssuanceOf returns the entry for a certificate with that validity period and those projects.
func IssuanceOf(c Certificate, begins, ends time.Time, projects []string) Issuance {
	return Issuance{ID: c.issuanceID(), Version: 1, Role: c.Role, Name: c.Name, Serial: c.Serial, Issued: c.Issued.UTC(),
		Begins: begins.UTC(), Ends: ends.UTC(), Projects: projects}
}

// Certificate returns the certificate that i describes.
func (i Issuance) Certificate() Certificate { return Certificate{i.Role, i.Name, i.Serial, i.Issued} }

func (i *Issuance) check() error {
	if i.Serial == "" || i.Role == "" || i.ID != i.Certificate().issuanceID() {
		return errors.New("it lacks its serial number or its role, or its id does not match")
	}
	return nil
}

// Issuances returns the listed certificates, sorted by key.
func (t *Metadata) Issuances() []Issuance { return Find[Issuance](t, everyone) }

// IsArchived reports whether the certificate is known only from an archive. This cluster may not trust its CA.
func (i Issuance) IsArchived() bool { return i.Version == 0 }

// Lists reports whether c was registered or used in this cluster.
func (t *Metadata) Lists(c Certificate) bool {
	i, listed := Lookup[Issuance](t, c.IssuanceKey())
	return listed && !i.IsArchived()
}

// Working returns the certificates of people and clients that were registered or used in this cluster, except for
// expired and revoked ones.
func (t *Metadata) Working(now time.Time) []Issuance {
	return slices.DeleteFunc(t.Issuances(), func(i Issuance) bool {
		return i.IsArchived() || i.Role == ServerRole || now.After(i.Ends) || t.Revokes(i.Certificate()) != nil
	})
}

// AddIssuance returns the entries that add next to the list of certificates, and that delete expired ones. The error is
// ErrIssuancesFull.
func (t *Metadata) AddIssuance(next Issuance, now time.Time) ([]Entry, error) {
	// A cutoff is never taken back, so both the server's clock and the CA's must have passed it.
	before := slices.MinFunc([]time.Time{now, next.Issued}, time.Time.Compare)
	listed := t.Issuances()
	full := len(listed) >= IssuancesMax && !t.Lists(next.Certificate())
	if !full {
		before = before.Add(-expiredKept)
	}
	cutoff := IssuanceCutoff{Seconds: uint64(max(0, before.Unix()))}
	switch {
	case slices.ContainsFunc(listed, cutoff.drops):
		return []Entry{EntryOf(cutoff), EntryOf(next)}, nil
	case full:
		return nil, ErrIssuancesFull
	}
	return []Entry{EntryOf(next)}, nil
}
