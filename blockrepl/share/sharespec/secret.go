package sharespec

import (
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"net/netip"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

const (
	// Windows accepts a CHAP secret of chapMin to chapWindowsMax characters. The kernel's target stores up to chapMax.
	chapMin        = 12
	chapWindowsMax = 16
	chapMax        = 254
)

// CheckSecret returns an error if a share of that kind cannot have the secret. The empty secret is valid.
func CheckSecret(kind client.ShareKind, s client.ShareSecret) error {
	mutual := s.TargetUser != "" || s.TargetPassword != ""
	switch {
	case s == client.ShareSecret{}:
		return nil
	case kind == client.ShareNFS:
		return errors.New("an NFS share has no secret; it admits its clients by their addresses")
	case s.Password == "":
		return errors.New("the initiators' secret is missing")
	case s.Password == s.TargetPassword:
		return errors.New("the target's secret must differ from the initiators' secret")
	case kind == client.ShareISCSI && mutual:
		return cmp.Or(checkCHAP("initiators'", s.User, s.Password), checkCHAP("target's", s.TargetUser, s.TargetPassword))
	case kind == client.ShareISCSI:
		return checkCHAP("initiators'", s.User, s.Password)
	case s.User != "" || s.TargetUser != "":
		return errors.New("an NVMe share has keys, and no user names")
	case mutual:
		return cmp.Or(checkKey("hosts'", s.Password), checkKey("target's", s.TargetPassword))
	}
	return checkKey("hosts'", s.Password)
}

func checkCHAP(whose, user, password string) error {
	isOdd := func(r rune) bool { return r <= ' ' || r > '~' }
	switch {
	case user == "" || len(user) > chapMax:
		return fmt.Errorf("the %s CHAP user name must have 1 to %d characters", whose, chapMax)
	case strings.ContainsFunc(user+password, isOdd):
		return fmt.Errorf("the %s CHAP user name and secret must be printable ASCII without spaces", whose)
	case len(password) < chapMin || len(password) > chapMax:
		return fmt.Errorf("the %s CHAP secret must have %d to %d characters; Windows accepts only %[2]d to %[4]d", whose, chapMin, chapMax, chapWindowsMax)
	case strings.HasPrefix(user, "NULL") || strings.HasPrefix(password, "NULL"):
		return fmt.Errorf("the %s CHAP user name and secret must not begin with NULL, because Linux takes that for none", whose)
	}
	return nil
}

// checkKey checks a key for NVMe's in-band authentication: DHHC-1:HASH:BASE64:, where BASE64 holds the key and its CRC-32.
func checkKey(whose, text string) error {
	sizes := map[string][]int{"00": {32, 48, 64}, "01": {32}, "02": {48}, "03": {64}}
	parts := strings.Split(text, ":")
	if len(parts) != 4 || parts[0] != "DHHC-1" || parts[3] != "" || strings.ContainsAny(text, "\r\n") {
		return fmt.Errorf("the %s key must have the form DHHC-1:00:…:, as `nvme gen-dhchap-key` prints it", whose)
	}
	decoded, err := base64.StdEncoding.DecodeString(parts[2])
	size := len(decoded) - crc32.Size
	if err != nil || !slices.Contains(sizes[parts[1]], size) || crc32.ChecksumIEEE(decoded[:size]) != binary.LittleEndian.Uint32(decoded[size:]) {
		return fmt.Errorf("the %s key has a wrong length or checksum; copy it again, or make one with `nvme gen-dhchap-key`", whose)
	}
	return nil
}

// Warnings returns what the operator may have overlooked in a valid share.
func Warnings(s *client.ShareSpec, secret client.ShareSecret) (list []string) {
	if slices.ContainsFunc(s.Allow, func(network netip.Prefix) bool { return network.Bits() == 0 }) {
		list = append(list, "every host that reaches the share may read and write it")
	}
	if s.Kind != client.ShareNFS && secret.Password == "" {
		list = append(list, "the share has no secret, so any host that claims an initiator's name may use it")
	}
	if s.Kind == client.ShareISCSI && max(len(secret.Password), len(secret.TargetPassword)) > chapWindowsMax {
		list = append(list, fmt.Sprintf("Windows cannot log in, because it accepts only a CHAP secret of %d to %d characters", chapMin, chapWindowsMax))
	}
	return list
}
