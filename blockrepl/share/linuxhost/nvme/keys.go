package nvme

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"regexp"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
)

// keys are the secrets of DH-HMAC-CHAP. A key that is not used is "".
type keys struct {
	host       string // the host proves that it knows this key
	controller string // the gateway proves that it knows this key
}

func keysOf(share gateway.Share) keys {
	return keys{host: share.Secret.Password, controller: share.Secret.TargetPassword}
}

// validate is strict because nvmet accepts a damaged key, and fails only when a host connects.
func (k keys) validate() error {
	switch {
	case k == keys{}:
		return nil
	case !isKey(k.host):
		return errors.New("the hosts' secret is not a key as `nvme gen-dhchap-key` prints it")
	case k.controller != "" && !isKey(k.controller):
		return errors.New("the target's secret is not a key as `nvme gen-dhchap-key` prints it")
	}
	return nil
}

// keyForm is the text of a key: the number of a hash function, and the key's bytes followed by their CRC-32.
var keyForm = regexp.MustCompile(`^DHHC-1:0[0-3]:([A-Za-z0-9+/=]+):$`)

func isKey(text string) bool {
	match := keyForm.FindStringSubmatch(text)
	if match == nil {
		return false
	}
	data, err := base64.StdEncoding.DecodeString(match[1])
	length := len(data) - crc32.Size
	if err != nil || length != 32 && length != 48 && length != 64 {
		return false
	}
	return crc32.ChecksumIEEE(data[:length]) == binary.LittleEndian.Uint32(data[length:])
}

// hostEntry is what is known about nvmet's entry of one host. The entry holds the host's keys for all subsystems.
type hostEntry struct {
	name   string
	exists bool
	isOurs bool // this gateway has made it
	keys   keys
	others []entryUser // the other subsystems that allow the host
}

// entryUser is a subsystem that allows a host.
type entryUser struct {
	subsystem string
	volume    string // "" if another program has made the subsystem
	wanted    keys
}

// entryChange is what must happen to a host entry before a share can use it.
type entryChange int

const (
	keepEntry entryChange = iota
	makeEntry
	setKeys
	replaceEntry // a key must go, and not every kernel can clear one
)

// planEntry decides how an entry gets the wanted keys, or returns the conflict. Shares that have a host in common change
// its keys once all of them want the new ones.
func planEntry(entry hostEntry, wanted keys) (entryChange, error) {
	switch {
	case !entry.exists:
		return makeEntry, nil
	case entry.keys == wanted:
		return keepEntry, nil
	case !entry.isOurs:
		return 0, conflict(entry.name, "another program has entered it")
	}
	for _, other := range entry.others {
		if other.volume == "" {
			return 0, conflict(entry.name, "the subsystem "+other.subsystem+" allows it")
		}
		if other.wanted != wanted {
			return 0, conflict(entry.name, "the share "+other.volume+" allows it")
		}
	}
	if entry.keys.host != "" && wanted.host == "" || entry.keys.controller != "" && wanted.controller == "" {
		return replaceEntry, nil
	}
	return setKeys, nil
}

func conflict(host, reason string) error {
	return fmt.Errorf("the host %s can have only one secret on a gateway, and %s with another secret or with none; use the same for both", host, reason)
}
