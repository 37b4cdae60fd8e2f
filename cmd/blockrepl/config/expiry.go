package config

import (
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

const certificateTime = "2006-01-02 15:04 MST"

// certificates returns the status of the certificates that a server with this configuration depends on. It skips
// unreadable files, which CheckHost reports.
func (c *Config) certificates(now time.Time) []client.CertificateStatus {
	peers, clients := c.activeKeys()
	return cert.Ends(peers, clients, now)
}

// renewAdvice says how to replace a certificate.
func (c *Config) renewAdvice(of client.CertificateStatus) string {
	return wording.CertificateNotes([]client.ServerStatus{{Server: c.ID, Certificates: []client.CertificateStatus{of}}})[0].Next
}

// ExpiryWarnings returns a line for each certificate that has expired or will soon.
func (c *Config) ExpiryWarnings(now time.Time) (out []string) {
	for _, e := range c.certificates(now) {
		if e.State != client.CertificateValid {
			out = append(out, fmt.Sprintf("certificate %q in %s expires %s; %s", e.Name, e.File, e.Ends.UTC().Format(certificateTime), c.renewAdvice(e)))
		}
	}
	return out
}

// InvalidCertificates returns an error for each certificate that has expired or is not yet valid.
func (c *Config) InvalidCertificates(now time.Time) (problems []error) {
	for _, e := range c.certificates(now) {
		other := map[string]string{"peers": "other server", "nbd": "client"}[e.Uses[0]]
		switch {
		case e.State == client.CertificateEnded:
			problems = append(problems, fmt.Errorf("certificate %q in %s expired %s, and no %s accepts it any more; if this host's clock is right, %s",
				e.Name, e.File, e.Ends.UTC().Format(certificateTime), other, c.renewAdvice(e)))
		case now.Before(e.Begins) && !e.Spare:
			problems = append(problems, fmt.Errorf("certificate %q in %s is valid from %s, and no %s accepts it before: correct this host's clock",
				e.Name, e.File, e.Begins.UTC().Format(certificateTime), other))
		}
	}
	return problems
}

// findExpired reports certificates that are not currently valid. serve still starts, because the clock may be wrong,
// and a running server's certificate can be renewed.
func findExpired(s *checker, p *problems) {
	*p = append(*p, s.InvalidCertificates(time.Now())...)
}
