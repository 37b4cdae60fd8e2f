package cert

import (
	"crypto/x509"
	"slices"
)

// signer identifies the CA that signed a certificate. The CAs of one cluster have the same name, but not the same key.
type signer struct{ name, keyID string }

// signerOf identifies the CA that signed c. It returns the zero value if c is nil.
func signerOf(c *x509.Certificate) signer {
	if c == nil {
		return signer{}
	}
	return signer{string(c.RawIssuer), string(c.AuthorityKeyId)}
}

func (k *Keys) trusts(s signer) bool {
	return slices.ContainsFunc(k.cas, func(ca *x509.Certificate) bool {
		return s.name == string(ca.RawSubject) && (s.keyID == "" || s.keyID == string(ca.SubjectKeyId))
	})
}

// LeftBehind reports whether a connected client may be unable to connect again, because the server's CA has changed.
// The parameter then holds the server's keys at the time when the client connected, and c is the certificate that the
// client showed, or nil. An open connection outlasts such a change.
func (k *Keys) LeftBehind(then *Keys, c *x509.Certificate) bool {
	own := signerOf(k.Chain[0])
	theirs := signerOf(c)
	switch {
	case then.trusts(theirs) && !k.trusts(theirs):
		return true
	case theirs == own:
		return false
	}
	// The client is left behind if it has never accepted the server's current CA, or if its own certificate is from the
	// CA that a renewal has replaced.
	return signerOf(then.Chain[0]) != own || theirs == k.firstCA
}
