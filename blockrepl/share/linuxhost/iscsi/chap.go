package iscsi

import (
	"bytes"
	"crypto/md5"
	"crypto/rand"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha3"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"hash"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// chapHashes has the algorithms that LIO accepts at a login, by their value of CHAP_A.
var chapHashes = map[string]func() hash.Hash{"5": md5.New, "6": sha1.New, "7": sha256.New, "8": func() hash.Hash { return sha3.New256() }}

// challenge is the target's side of one exchange of CHAP (RFC 7143, section 12.1.3).
type challenge struct {
	algorithm string
	id        byte
	value     []byte
}

// newChallenge returns a challenge for the first known algorithm of a list, or nil.
func newChallenge(offered string) *challenge {
	for algorithm := range strings.SplitSeq(offered, ",") {
		if newHash := chapHashes[algorithm]; newHash != nil {
			random := make([]byte, 1+newHash().Size())
			rand.Read(random)
			return &challenge{algorithm: algorithm, id: random[0], value: random[1:]}
		}
	}
	return nil
}

func (c *challenge) keys() []string {
	return []string{"CHAP_A=" + c.algorithm, fmt.Sprintf("CHAP_I=%d", c.id), fmt.Sprintf("CHAP_C=0x%x", c.value)}
}

func (c *challenge) response(password string) []byte {
	h := chapHashes[c.algorithm]()
	h.Write([]byte{c.id})
	h.Write([]byte(password))
	h.Write(c.value)
	return h.Sum(nil)
}

// verify checks the initiator's response. If the initiator has sent a challenge too, proof answers that challenge.
func (c *challenge) verify(keys map[string]string, secret client.ShareSecret) (proof []string, ok bool) {
	if keys["CHAP_N"] != secret.User || subtle.ConstantTimeCompare(parseBinary(keys["CHAP_R"]), c.response(secret.Password)) != 1 {
		return nil, false
	}
	if keys["CHAP_I"] == "" && keys["CHAP_C"] == "" {
		return nil, true
	}
	id, err := strconv.ParseUint(keys["CHAP_I"], 0, 8)
	theirs := challenge{algorithm: c.algorithm, id: byte(id), value: parseBinary(keys["CHAP_C"])}
	// Section 9.2.1 forbids answering one's own challenge.
	if err != nil || secret.TargetUser == "" || len(theirs.value) == 0 || bytes.Equal(theirs.value, c.value) {
		return nil, false
	}
	return []string{"CHAP_N=" + secret.TargetUser, fmt.Sprintf("CHAP_R=0x%x", theirs.response(secret.TargetPassword))}, true
}

// parseBinary returns the bytes of a value in hexadecimal or in base64, or nil if it is neither (section 6.1).
func parseBinary(text string) (value []byte) {
	var err error
	switch strings.ToLower(text[:min(2, len(text))]) {
	case "0x":
		value, err = hex.DecodeString(strings.Repeat("0", len(text)%2) + text[2:])
	case "0b":
		value, err = base64.StdEncoding.DecodeString(text[2:])
	}
	if err != nil {
		return nil
	}
	return value
}
