// Package serial makes serial numbers that order certificates by their time of issue.
//
// A revocation covers all certificates that a holder was issued up to some moment. NotBefore cannot tell which those
// are, because it is backdated and counts whole seconds. So the serial number holds the exact time:
//
//	"BR" | version 1 | nanoseconds since 1970 (8, big-endian) | random (8)
package serial

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"encoding/binary"
	"math/big"
	"time"
)

const (
	prefix = "BR\x01"
	size   = len(prefix) + 16
)

// New returns the serial number of a certificate that is issued at now.
func New(now time.Time) *big.Int {
	b := binary.BigEndian.AppendUint64([]byte(prefix), uint64(now.UnixNano()))
	b = append(b, make([]byte, 8)...)
	_, _ = rand.Read(b[size-8:]) // it never fails
	return new(big.Int).SetBytes(b)
}

// Issued returns when c was issued, by its issuer's clock. For a serial number of another form it returns the start
// of c's validity.
func Issued(c *x509.Certificate) time.Time {
	b := c.SerialNumber.Bytes()
	if len(b) != size || !bytes.HasPrefix(b, []byte(prefix)) {
		return c.NotBefore.Add(olderBackdate(c))
	}
	return time.Unix(0, int64(binary.BigEndian.Uint64(b[len(prefix):]))).UTC()
}
