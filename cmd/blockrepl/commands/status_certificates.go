package commands

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// certificateNotes returns the notes on the certificates of the displayed servers, the worst first.
func (s *statusResponse) certificateNotes() []client.CertificateNote {
	if s.isCluster() {
		return client.CertificateNotes(s.Servers)
	}
	return client.CertificateNotes([]client.ServerStatus{{Server: s.Server, Certificates: s.Certificates}})
}

func (s *statusResponse) certificateLines(p *page) (lines []string) {
	for _, n := range s.certificateNotes() {
		colour := term.Yellow
		if n.State == client.CertificateEnded {
			colour = term.Red
		}
		lines = slices.Concat(lines, p.note("! ", n.Reason, colour), p.note("  next: ", n.Next, term.Bold))
	}
	return lines
}
