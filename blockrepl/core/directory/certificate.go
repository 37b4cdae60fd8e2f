package directory

import (
	"cmp"
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Rule N7. A holder may have several certificates that no server has seen, so a revocation usually names the holder
// and a time of issue. A later certificate is valid without any command, and only the CA can make one. So no
// revocation locks a holder out for good, and none is ever taken back.

// ServerRole is the role in the certificates of servers and doors.
const ServerRole = "server"

// Certificate holds the fields of an X.509 certificate that decide whether it is revoked.
type Certificate struct {
	Role, Name string
	Serial     string // in hexadecimal
	Issued     time.Time
}

// Revocation is the entry for one certificate, or for all that a holder was issued up to some time.
// Invariant: exactly one of Serial and Until is set.
type Revocation struct {
	Serial string    `json:"serial,omitempty"` // in hexadecimal
	Name   string    `json:"name,omitempty"`
	Ends   time.Time `json:"ends,omitzero"` // when the certificate expires; set only with Serial
	// Role is the role of the certificate's holder. In a revocation with Until, "" means every role but ServerRole.
	Role string `json:"role,omitempty"`
	// Until revokes the holder's certificates that were issued at or before this time. It is also the entry's version.
	Until    time.Time `json:"until,omitzero"`
	Replaced bool      `json:"replaced,omitempty"` // another machine has taken the server's id
}

func init() {
	Define(Kind[Revocation]{
		Name:  "revoked",
		Key:   (*Revocation).key,
		Check: (*Revocation).check,
		Merge: func(a, b *Revocation) Revocation { return *Later(a.Until.Compare(b.Until), a, b) },
	})
}

// RevocationKey returns the key of a single certificate's revocation.
func RevocationKey(serial string) Key { return Key("certificate " + serial) }

func holderKey(role, name string) Key { return Key("holder " + role + "/" + name) }

func (r *Revocation) key() Key {
	if r.Serial != "" {
		return RevocationKey(r.Serial)
	}
	return holderKey(r.Role, r.Name)
}

// Entry returns r as an entry of the directory.
func (r Revocation) Entry() Entry { return EntryOf(r) }

func (r *Revocation) check() error {
	if (r.Serial == "") == r.Until.IsZero() || r.Serial == "" && r.Name == "" {
		return errors.New("the revocation of a certificate needs a serial number, or a name and a time")
	}
	return nil
}

// Replacement returns the revocation of all certificates that a server was issued before the given time, because
// another machine has taken its id.
func Replacement(server string, issued time.Time) Revocation {
	return Revocation{Role: ServerRole, Name: server, Until: issued.Add(-1).UTC(), Replaced: true}
}

// Keys returns the keys of the directory entries that decide whether c is refused.
func (c Certificate) Keys() []Key {
	keys := []Key{RevocationKey(c.Serial), holderKey(c.Role, c.Name)}
	if c.Role != ServerRole {
		return append(keys, holderKey("", c.Name))
	}
	return append(keys, Key("server "+c.Name))
}

// Revokes returns the revocation that covers c, or nil.
func (t *Metadata) Revokes(c Certificate) *Revocation {
	for _, key := range c.Keys() {
		e, _ := t.Get(key)
		if r := As[Revocation](e); r != nil && r.Name == c.Name && (r.Serial != "" || !c.Issued.After(r.Until)) {
			return r
		}
	}
	return nil
}

// Retires reports whether c belongs to a retired server.
func (t *Metadata) Retires(c Certificate) bool {
	id, err := record.ParseServerID(c.Name)
	s, _ := t.Server(id)
	return c.Role == ServerRole && err == nil && s.State == Retired
}

// Credential is the entry for the certificate that a server uses. The server itself announces it.
type Credential struct {
	Server      record.ServerID    `json:"server"`
	Version     uint64             `json:"version"`
	Incarnation record.Incarnation `json:"incarnation"`
	Serial      string             `json:"serial"`
	Issued      time.Time          `json:"issued"`
	Begins      time.Time          `json:"begins,omitzero"` // the validity period; zero if a peer, not the server, announced it
	Ends        time.Time          `json:"ends,omitzero"`
	Addr        string             `json:"addr,omitempty"` // the address of a limited door, which has no other entry
}

func init() {
	Define(Kind[Credential]{
		Name:  "credential",
		Key:   func(c *Credential) Key { return CredentialKey(c.Server) },
		Check: (*Credential).check,
		Merge: (*Credential).merge,
	})
}

// CredentialKey returns the key of a server's credential.
func CredentialKey(id record.ServerID) Key { return Key("credential " + id.String()) }

// Entry returns c as an entry of the directory.
func (c Credential) Entry() Entry { return EntryOf(c) }

// Certificate returns the certificate that c describes.
func (c Credential) Certificate() Certificate {
	return Certificate{ServerRole, c.Server.String(), c.Serial, c.Issued}
}

func (c *Credential) merge(o *Credential) Credential {
	return Later(cmp.Compare(c.Version, o.Version), *c, *o)
}

func (c *Credential) check() error {
	if c.Server.IsZero() {
		return errors.New("it lacks its server")
	}
	return nil
}

// Credential returns a server's credential.
func (t *Metadata) Credential(id record.ServerID) (Credential, bool) {
	return Lookup[Credential](t, CredentialKey(id))
}

// Announce returns the entries that record c as its server's credential. The new version is at least c.Version.
//
// A newer certificate together with another data directory means another machine, so the server's older certificates
// are revoked. That does not hold for a renewed certificate, which is stored in the data directory: the right data
// directory may only be unmounted.
func (t *Metadata) Announce(c Credential, renewed bool) []Entry {
	was, known := t.Credential(c.Server)
	if known && was.Serial == c.Serial && was.Incarnation == c.Incarnation && was.Ends.Equal(c.Ends) {
		return nil
	}
	c.Version = max(c.Version, was.Version+1)
	entries := []Entry{c.Entry()}
	if known && !renewed && was.Incarnation != c.Incarnation && c.Issued.After(was.Issued) {
		entries = append(entries, Replacement(c.Server.String(), c.Issued).Entry())
	}
	return entries
}
