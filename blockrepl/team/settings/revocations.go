package settings

import (
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

// skewMax is how far in the future a revocation from an archive may end. No revocation can be taken back, so a later
// end would keep its holder out despite a new certificate.
const skewMax = 15 * time.Minute

// retirements returns revocations for the retired servers, because a restored cluster does not know those servers.
func retirements(t *directory.Metadata) (list []directory.Revocation) {
	for _, s := range t.Servers() {
		if c, _ := t.Credential(s.ID); s.State == directory.Retired && !c.Issued.IsZero() {
			list = append(list, directory.Revocation{Role: directory.ServerRole, Name: s.ID.String(), Until: c.Issued.UTC()})
		}
	}
	return list
}

// addRevocations adds the revocations that the cluster lacks, and may take (rule C5).
func (p *Plan) addRevocations(t *directory.Metadata, in *Input) {
	var taken []directory.Entry
	own := ownCertificates(t, in)
	for _, r := range in.Archived.Revocations {
		switch {
		case r.Role == directory.ServerRole && !in.Replaces, locksOutServer(t, in.Servers, r):
		case r.Until.After(in.Now.Add(skewMax)):
			p.Problems = append(p.Problems, Problem{Urgent: true, Next: finding.Manual("check the clocks of both clusters"),
				Text: fmt.Sprintf("the revocation of %s is not taken over, because it reaches into the future, until %s", r.Name, client.FormatTime(r.Until))})
		case r.Serial == "" && coversAny(r, own[r.Name]):
			p.Problems = append(p.Problems, namesakeOfRevoked(r))
			taken = append(taken, oneByOne(r, in.Archived.Certificates)...)
		default:
			taken = append(taken, r.Entry())
		}
	}
	_, p.Revocations = t.Merge(taken...)
}

func coversAny(r directory.Revocation, list []directory.Certificate) bool {
	return slices.ContainsFunc(list, func(c directory.Certificate) bool {
		only, _ := new(directory.Metadata).Merge(r.Entry())
		return only.Revokes(c) != nil
	})
}

// oneByOne returns a revocation for each of the listed certificates that r covers.
func oneByOne(r directory.Revocation, listed []directory.Issuance) (entries []directory.Entry) {
	for _, i := range listed {
		if i.Name == r.Name && coversAny(r, []directory.Certificate{i.Certificate()}) {
			entries = append(entries, directory.Revocation{Serial: i.Serial, Role: i.Role, Name: i.Name, Ends: i.Ends}.Entry())
		}
	}
	return entries
}

// namesakeOfRevoked leaves a revocation to the admin, because the holder here may be somebody else, or a client whose
// certificate for the other cluster was merely replaced.
func namesakeOfRevoked(r directory.Revocation) Problem {
	words := []string{r.Name}
	if r.Role != "" {
		words = append(words, "--role", r.Role)
	}
	return Problem{Text: fmt.Sprintf("%s is revoked in the archive, but has a certificate of this cluster, which still works", r.Name), Urgent: true,
		Next: finding.Advise("revoke that too, and issue a new one if the holder is to keep access: %v", finding.Run("cert revoke", words...))}
}

// locksOutServer reports whether r may cover the certificate of a server of this cluster. Two clusters often give their
// servers the same ids.
func locksOutServer(t *directory.Metadata, servers []record.ServerID, r directory.Revocation) bool {
	id, _ := record.ParseServerID(r.Name) // no server has the zero id
	c, known := t.Credential(id)
	if !known {
		return r.Role == directory.ServerRole && slices.Contains(servers, id)
	}
	if r.Serial != "" {
		return r.Serial == c.Serial
	}
	return r.Role == directory.ServerRole && !c.Issued.After(r.Until)
}
