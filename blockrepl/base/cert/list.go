package cert

import (
	"cmp"
	"crypto/x509"
	"path/filepath"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/serial"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: `cert list`. Does: merges the certificates in a CA's directory with those that the cluster lists, uses
// or refuses. Goes to: the command's table.

// RoleCA is the Listed.Role of an authority.
const RoleCA = "ca"

// Listed is one row of `cert list`. It describes a certificate, or a revocation whose certificates are not
// known. Unknown fields are zero.
type Listed struct {
	Name   string    `json:"name"`
	Role   string    `json:"role"`
	Serial string    `json:"serial,omitempty"` // in hexadecimal
	Issued time.Time `json:"issued,omitzero"`
	Ends   time.Time `json:"ends,omitzero"`
	// State is a client.CertificateState, or the cause of a client.Revocation.
	State  string   `json:"state"`
	File   string   `json:"file,omitempty"`    // the certificate's file on this host
	UsedBy []string `json:"used_by,omitempty"` // the servers that use the certificate
	// Projects names the projects to which the certificate is limited.
	Projects []string `json:"projects,omitempty"`
	// Registered is set if the cluster's list of certificates has this one.
	Registered bool `json:"registered,omitempty"`
	// Archived is that of client.IssuedCertificate.
	Archived bool `json:"archived,omitempty"`
}

// Is reports whether l and c describe the same certificate.
func (l *Listed) Is(c client.IssuedCertificate) bool { return l.Serial == c.Serial && l.Name == c.Name }

// IsOfWorkingHolder reports whether l describes a certificate that is not a CA's, and is not known to be expired or refused.
func (l *Listed) IsOfWorkingHolder() bool {
	working := []client.CertificateState{client.CertificateValid, client.CertificateEnding, client.CertificateDue}
	return l.Role != RoleCA && slices.Contains(working, client.CertificateState(l.State))
}

// FindIssued returns the certificates in dir and its subdirectories, and the errors of unreadable ones.
func FindIssued(dir string, now time.Time) (list []Listed, errs []error) {
	for _, pattern := range []string{"ca*/ca-cert.pem", "*/server-cert.pem", "*/client-cert.pem", "server-cert.pem", "client-cert.pem"} {
		paths, _ := filepath.Glob(filepath.Join(dir, pattern)) // a malformed pattern finds nothing
		for _, path := range paths {
			certs, err := LoadCertificates(path)
			if err != nil {
				errs = append(errs, err)
				continue
			}
			list = append(list, listed(certs[0], path, now))
		}
	}
	return list, errs
}

func listed(c *x509.Certificate, path string, now time.Time) Listed {
	holder := client.HolderOf(c)
	life := client.CertificateStatus{Begins: c.NotBefore, Ends: c.NotAfter}
	if c.IsCA {
		holder.Role = RoleCA
	}
	return Listed{Name: cmp.Or(holder.Name, c.Subject.CommonName), Role: cmp.Or(holder.Role, client.HolderClient), Serial: c.SerialNumber.Text(16),
		Issued: serial.Issued(c).UTC(), Ends: c.NotAfter, State: string(life.StateAt(now)), File: path, Projects: client.ProjectsOf(c)}
}

// AddRegistered adds the cluster's list of certificates to list, the result of FindIssued.
func AddRegistered(list []Listed, registered []client.IssuedCertificate) []Listed {
	files := len(list)
	for _, c := range registered {
		found := false
		for i := range files {
			if list[i].Is(c) {
				list[i].Registered = true
				list[i].Archived = c.Archived
				found = true
			}
		}
		if !found {
			list = append(list, Listed{Name: c.Name, Role: c.Role, Serial: c.Serial, Issued: c.Issued, Ends: c.Ends, State: c.State, Projects: c.Projects, Registered: true, Archived: c.Archived})
		}
	}
	return list
}

// Complete adds the cluster's revocations and the certificates that its servers use to list, the result of AddRegistered.
// It sorts the list by role and name.
func Complete(list []Listed, servers []client.ServerStatus, revoked []client.Revocation) []Listed {
	for _, r := range revoked {
		known := false
		for i := range list {
			if list[i].revokedBy(&r) {
				list[i].State = r.Cause
				known = true
			}
		}
		if !known {
			list = append(list, Listed{Name: r.Name, Role: r.Role, Serial: r.Serial, State: r.Cause})
		}
	}
	for _, s := range servers {
		for _, c := range s.Certificates {
			i := slices.IndexFunc(list, func(l Listed) bool { return l.Name == c.Name && l.Ends.Equal(c.Ends) })
			if i < 0 {
				i = len(list)
				list = append(list, Listed{Name: c.Name, Role: client.HolderServer, Ends: c.Ends, State: string(c.State)})
			}
			if c.CA {
				list[i].Role = RoleCA
			}
			list[i].UsedBy = slices.Compact(append(list[i].UsedBy, s.Server))
		}
	}
	// The roles are listed in reverse order of display: the CA comes first in the sorted list.
	roles := []string{"", client.HolderView, client.HolderOperator, client.HolderAdmin, client.HolderClient, HolderDoor, client.HolderServer, RoleCA}
	slices.SortStableFunc(list, func(a, b Listed) int {
		return cmp.Or(slices.Index(roles, b.Role)-slices.Index(roles, a.Role), client.ByNumber(a.Name, b.Name), a.Ends.Compare(b.Ends))
	})
	return list
}

// revokedBy reports whether the revocation r applies to l. It is false unless l's time of issue is known.
func (l *Listed) revokedBy(r *client.Revocation) bool {
	role := l.Role
	if role == HolderDoor {
		role = client.HolderServer
	}
	switch {
	case l.Issued.IsZero() || l.Name != r.Name || role == RoleCA:
		return false
	case r.Serial != "":
		return l.Serial == r.Serial
	case role != r.Role && (r.Role != "" || role == client.HolderServer):
		return false
	}
	return r.Until.IsZero() || !l.Issued.After(r.Until)
}
