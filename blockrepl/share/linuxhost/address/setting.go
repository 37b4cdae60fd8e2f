package address

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

const (
	fromOwnAddress = "2\n" // the value of arp_announce
	// savedPrefix is followed by an interface's name. The file holds the value that the interface had before.
	savedPrefix = "arp_announce."
)

func (p Place) needsSetting() bool { return p.Address.Addr().Is4() }

func settingPath(link string) string { return "/proc/sys/net/ipv4/conf/" + link + "/arp_announce" }

// askFromOwnAddress makes the ARP requests of an interface name the host's own address as their sender. By default they
// name the source of the packet that waits, so a gateway that returns during the last second of its lease would draw the
// clients back.
func askFromOwnAddress(link string) error {
	if text, _ := os.ReadFile(settingPath(link)); string(text) == fromOwnAddress {
		return nil
	}
	return os.WriteFile(settingPath(link), []byte(fromOwnAddress), 0)
}

// SaveSetting notes in dir the host's setting that a floating address at this place will change.
func SaveSetting(dir string, place Place) error {
	if !place.needsSetting() {
		return nil
	}
	text, err := os.ReadFile(settingPath(place.Link))
	if err != nil || string(text) == fromOwnAddress {
		return err
	}
	return os.WriteFile(filepath.Join(dir, savedPrefix+place.Link), text, 0o600)
}

// RestoreSettings gives the host the settings back that SaveSetting has noted in dir, unless somebody else has changed them
// since. Call it only while the host has no floating address.
func RestoreSettings(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if link, ok := strings.CutPrefix(entry.Name(), savedPrefix); ok {
			err = errors.Join(err, restoreSetting(link, filepath.Join(dir, entry.Name())))
		}
	}
	return err
}

func restoreSetting(link, savedPath string) error {
	saved, err := os.ReadFile(savedPath)
	if err != nil {
		return err
	}
	current, err := os.ReadFile(settingPath(link))
	if string(current) == fromOwnAddress {
		err = os.WriteFile(settingPath(link), saved, 0)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // the interface may be gone
		return err
	}
	return os.Remove(savedPath)
}
