package serial

import (
	"crypto/x509"
	"strings"
	"time"
)

// olderBackdate returns how far `blockrepl cert create` of 0.2.0 backdated c, or 0 if it did not make c. Without this, a
// revocation would also cover what that program issues in the following hour. Its certificates last whole days by
// default, plus the hour.
func olderBackdate(c *x509.Certificate) time.Duration {
	if strings.HasPrefix(c.Issuer.CommonName, "blockrepl CA ") && c.NotAfter.Sub(c.NotBefore)%(24*time.Hour) == time.Hour {
		return time.Hour
	}
	return 0
}
