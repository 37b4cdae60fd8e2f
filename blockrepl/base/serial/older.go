package serial

import (
	"crypto/x509"
	"strings"
	"time"
)

// olderBackdate returns how far `blockrepl cert create` of release 0.2.0 backdated c, or 0 if that release did not make
// c. Without this correction, a revocation would also cover the certificates that 0.2.0 issues in the following hour.
// Those certificates are recognized by their default lifetime: whole days plus the backdated hour.
func olderBackdate(c *x509.Certificate) time.Duration {
	if strings.HasPrefix(c.Issuer.CommonName, "blockrepl CA ") && c.NotAfter.Sub(c.NotBefore)%(24*time.Hour) == time.Hour {
		return time.Hour
	}
	return 0
}
