package settings

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

const (
	// certificateBytesMax bounds the certificates in a backup. Those that expire first are left out.
	certificateBytesMax = 1 << 20
	// adoptedMax is the length from which a cluster's list takes no certificates from an archive, so that it has room for
	// the cluster's own.
	adoptedMax = directory.IssuancesMax / 2
)

// certificatesOf returns the certificates of people and clients that a cluster backs up. It omits those from another
// archive, because rule C5 depends on which cluster has seen a certificate.
func certificatesOf(t *directory.Metadata) []directory.Issuance {
	list := slices.DeleteFunc(t.Issuances(), func(i directory.Issuance) bool { return i.IsArchived() || i.Role == directory.ServerRole })
	slices.SortStableFunc(list, func(a, b directory.Issuance) int { return b.Ends.Compare(a.Ends) })
	room := certificateBytesMax
	for n := range list {
		room -= len(directory.Encode(list[n]))
		if room < 0 {
			return list[:n]
		}
	}
	return list
}

// addCertificates adds the archived certificates that the cluster lacks, unless they have expired.
func (p *Plan) addCertificates(t *directory.Metadata, in *Input) {
	room := adoptedMax - len(t.Issuances())
	for _, i := range in.Archived.Certificates {
		if _, known := t.Get(i.Certificate().IssuanceKey()); !known && i.Ends.After(in.Now) && len(p.Certificates) < room {
			i.Version = 0
			p.Certificates = append(p.Certificates, directory.EntryOf(i))
		}
	}
}

// ownCertificates returns the working certificates that this cluster lists and the archive does not, by name.
func ownCertificates(t *directory.Metadata, in *Input) map[string][]directory.Certificate {
	shared := map[string]bool{}
	for _, i := range in.Archived.Certificates {
		shared[i.ID] = true
	}
	own := map[string][]directory.Certificate{}
	for _, i := range t.Working(in.Now) {
		if !shared[i.ID] {
			own[i.Name] = append(own[i.Name], i.Certificate())
		}
	}
	return own
}
