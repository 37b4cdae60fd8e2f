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
	for _, r := range in.Archived.Revocations {
		switch {
		case r.Role == directory.ServerRole && !in.Replaces, locksOutServer(t, in.Servers, r):
		case r.Until.After(in.Now.Add(skewMax)):
			p.Problems = append(p.Problems, Problem{Urgent: true, Next: finding.Manual("check the clocks of both clusters"),
				Text: fmt.Sprintf("the revocation of %s is not taken over, because it reaches into the future, until %s", r.Name, client.FormatTime(r.Until))})
		default:
			taken = append(taken, r.Entry())
		}
	}
	_, p.Revocations = t.Merge(taken...)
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
