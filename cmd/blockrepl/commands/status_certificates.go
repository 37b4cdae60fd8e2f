package commands

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

// certificateNotes returns the notes on the certificates of the displayed servers, the worst first.
func (s *statusResponse) certificateNotes() []client.CertificateNote {
	if s.isCluster() {
		return client.CertificateNotes(s.Servers)
	}
	return client.CertificateNotes([]client.ServerStatus{{Server: s.Server, Certificates: s.Certificates}})
}

func (s *statusResponse) anyCertificate(state client.CertificateState) bool {
	return slices.ContainsFunc(s.certificateNotes(), func(n client.CertificateNote) bool { return n.State == state })
}

// certificatesFail reports whether certificates make the exit status unhealthy. One that is only due harms no volume
// yet, so it stops no script that waits for volumes.
func (s *statusResponse) certificatesFail() bool {
	waits := s.ignoreArchive || s.volume != "" || s.filters()
	return s.anyCertificate(client.CertificateEnded) || s.anyCertificate(client.CertificateDue) && !waits
}

// certificateSummary returns a suffix for the first line.
func (s *statusResponse) certificateSummary() string {
	switch {
	case s.anyCertificate(client.CertificateEnded):
		return "; a certificate has ended"
	case s.anyCertificate(client.CertificateDue):
		return "; a certificate ends soon"
	}
	return ""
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
