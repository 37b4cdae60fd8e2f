package cert

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/base/serial"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// A renewal has four steps. Neither end trusts the servers that carry its messages.
//
//  1. Keys.Request: the server signs a request for a new key with its present key.
//  2. CheckRequest: the CA's host verifies the present certificate and that signature.
//  3. Authority.Renew copies the present certificate for the new key, so the server gains no name and no right.
//  4. Keys.Accept: the server verifies the result against the CAs that it already trusts.

// proofContext is prefixed to a signing request before the server signs it, so that the signature means nothing in
// another protocol.
const proofContext = "blockrepl renewal 1\x00"

// Request returns a signing request for the new key. The request is signed with k's current key, to prove which server
// sent it.
func (k *Keys) Request(key *ecdsa.PrivateKey) (q client.SigningRequest, err error) {
	q.Chain = k.pair.Certificate
	for _, ca := range k.cas {
		q.Trusted = append(q.Trusted, keyHash(ca))
	}
	if q.Request, err = x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{RawSubject: k.Chain[0].RawSubject}, key); err != nil {
		return q, fmt.Errorf("make a signing request: %w", err)
	}
	_, hash := proofAlgorithm(k.Chain[0])
	if q.Proof, err = crypto.SignMessage(k.pair.PrivateKey.(crypto.Signer), rand.Reader, append([]byte(proofContext), q.Request...), hash); err != nil {
		return q, fmt.Errorf("sign the signing request: %w", err)
	}
	return q, nil
}

func proofAlgorithm(c *x509.Certificate) (x509.SignatureAlgorithm, crypto.Hash) {
	switch c.PublicKeyAlgorithm {
	case x509.RSA:
		return x509.SHA256WithRSA, crypto.SHA256
	case x509.Ed25519:
		return x509.PureEd25519, 0
	}
	return x509.ECDSAWithSHA256, crypto.SHA256
}

func keyHash(c *x509.Certificate) []byte {
	sum := sha256.Sum256(c.RawSubjectPublicKeyInfo)
	return sum[:]
}

// Applicant is a server that asks for the renewal of its certificate, and whose signing request CheckRequest has
// verified.
type Applicant struct {
	Present *x509.Certificate
	key     crypto.PublicKey
	trusted [][]byte
}

// ErrOtherCA means that none of the given CAs signed a certificate.
var ErrOtherCA = errors.New("another CA signed its certificate")

// CheckRequest verifies that the signing request q comes from the server id. One of cas must have signed that server's
// current certificate, which may have expired.
func CheckRequest(q *client.SigningRequest, cas []*x509.Certificate, cluster, id string) (*Applicant, error) {
	chain, err := ParseChain(q.Chain)
	if err != nil {
		return nil, fmt.Errorf("its certificate: %w", err)
	}
	of, err := verifyExpired(chain, cas, cluster)
	if err != nil {
		return nil, err
	}
	if of != id {
		return nil, fmt.Errorf("the request has the certificate of server %s, and not that of the server to be renewed", of)
	}
	algorithm, _ := proofAlgorithm(chain[0])
	if err := chain[0].CheckSignature(algorithm, append([]byte(proofContext), q.Request...), q.Proof); err != nil {
		return nil, fmt.Errorf("the certificate's key did not sign the request: %w", err)
	}
	request, err := x509.ParseCertificateRequest(q.Request)
	if err == nil {
		err = request.CheckSignature()
	}
	if err != nil {
		return nil, fmt.Errorf("its request: %w", err)
	}
	return &Applicant{chain[0], request.PublicKey, q.Trusted}, nil
}

// verifyExpired is like VerifyDaemon, but accepts an expired chain: it verifies the chain as of the first moment at
// which it was valid.
func verifyExpired(chain, cas []*x509.Certificate, cluster string) (id string, err error) {
	if len(chain) == 0 {
		return "", errNoCertificate
	}
	for _, ca := range cas {
		last := slices.MaxFunc(append(slices.Clone(chain), ca), func(a, b *x509.Certificate) int { return a.NotBefore.Compare(b.NotBefore) })
		if verifyChain(chain, poolOf(ca), last.NotBefore) == nil {
			return VerifyDaemon(chain, poolOf(ca), cluster, last.NotBefore)
		}
	}
	return "", ErrOtherCA
}

// Trusts reports whether the applicant accepts certificates that ca signs.
func (a *Applicant) Trusts(ca *Authority) bool {
	return slices.ContainsFunc(a.trusted, func(hash []byte) bool { return slices.Equal(hash, keyHash(ca.Cert)) })
}

// Renew issues the applicant's present certificate again, for its new key.
func (ca *Authority) Renew(a *Applicant, valid time.Duration) (client.SignedCertificate, error) {
	old, template := a.Present, newTemplate("", valid)
	// If the old certificate was issued in the future, by a host whose clock was ahead, choose a serial number that
	// still sorts after the old one. The door of a project keeps its time of issue too, because with a later one it would
	// open a new project that has taken the name of its own.
	if issued := serial.Issued(old); !issued.Before(time.Now()) || len(client.ProjectsOf(old)) > 0 {
		template.SerialNumber = serial.New(issued.Add(1))
	}
	template.RawSubject = old.RawSubject
	template.URIs = old.URIs
	template.DNSNames = old.DNSNames
	template.IPAddresses = old.IPAddresses
	template.KeyUsage = old.KeyUsage
	template.ExtKeyUsage = old.ExtKeyUsage
	der, err := x509.CreateCertificate(rand.Reader, template, ca.Cert, a.key, ca.key)
	if err != nil {
		return client.SignedCertificate{}, fmt.Errorf("sign its certificate: %w", err)
	}
	return client.SignedCertificate{Certificate: der, CA: ca.Cert.Raw}, nil
}

// Extend signs the CA's own certificate again with the later expiry time end, and replaces the file at path. The CA's
// name and key stay the same, so every certificate that it has signed stays valid.
func (ca *Authority) Extend(path string, end time.Time) error {
	if ca.Cert.CheckSignatureFrom(ca.Cert) != nil {
		return fmt.Errorf("extend the CA %s: another CA signed it, and must sign it again", path)
	}
	template := *ca.Cert
	template.SerialNumber = nil
	template.NotAfter = end
	der, err := x509.CreateCertificate(rand.Reader, &template, &template, ca.key.Public(), ca.key)
	if err == nil {
		ca.Cert, err = x509.ParseCertificate(der)
	}
	if err == nil {
		err = atomicfile.Write(atomicfile.Host{}, path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	if err == nil {
		err = os.Chmod(path, 0o644)
	}
	if err != nil {
		return fmt.Errorf("extend the CA %s: %w", path, err)
	}
	return nil
}

// Accept verifies the renewed certificate in signed, and returns it as a Renewal. The certificate must be for key, and
// peers that trust k's CAs must accept it at now as the certificate of the server id.
func (k *Keys) Accept(signed *client.SignedCertificate, key *ecdsa.PrivateKey, cluster, id string, now time.Time) (*Renewal, error) {
	certs, err := ParseChain([][]byte{signed.Certificate, signed.CA})
	if err != nil {
		return nil, fmt.Errorf("the new certificate: %w", err)
	}
	r := &Renewal{Cert: certs[0], ca: certs[1], key: key, replaces: k.configured}
	if key == nil || !key.PublicKey.Equal(r.Cert.PublicKey) {
		return nil, errors.New("the new certificate does not match a pending signing request; the server may have restarted")
	}
	if err := r.Cert.CheckSignatureFrom(r.ca); err != nil {
		return nil, fmt.Errorf("the new certificate: %w", err)
	}
	// Keep a trusted version of the CA that expires later, because the signer may have used an old backup of the CA.
	for _, ca := range k.cas {
		if extends(ca, r.ca) {
			r.ca = ca
		}
	}
	of, err := VerifyDaemon(certs[:1], k.With(r).Roots(), cluster, now)
	if err != nil {
		return nil, err
	}
	if of != id {
		return nil, fmt.Errorf("the new certificate is that of server %s, and not that of the server to be renewed", of)
	}
	return r, nil
}
