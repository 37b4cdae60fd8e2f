package cert

import (
	"crypto/x509"
	"slices"
)

// signer identifies the CA that signed a certificate. The CAs of one cluster have the same name, but not the same key.
type signer struct{ name, keyID string }

// signerOf returns the zero value for nil.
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

// LeftBehind reports whether a change of the CA has passed a client by. It connected while the server had the keys
// then, and showed the certificate c, or nil. A connection outlasts such a change, but the next one may fail.
func (k *Keys) LeftBehind(then *Keys, c *x509.Certificate) bool {
	own := signerOf(k.Chain[0])
	theirs := signerOf(c)
	switch {
	case then.trusts(theirs) && !k.trusts(theirs):
		return true
	case theirs == own:
		return false
	}
	// It has never accepted the server's present CA, or its certificate is from the CA that a renewal has replaced.
	return signerOf(then.Chain[0]) != own || theirs == k.firstCA
}
