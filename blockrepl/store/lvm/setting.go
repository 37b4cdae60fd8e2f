package lvm

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// Prefix begins a pool's name in the configuration and in messages.
const Prefix = "lvm:"

// Name identifies a logical volume or a thin pool. The zero value is none.
type Name struct{ VG, LV string }

// String returns VG/LV.
func (n Name) String() string { return n.VG + "/" + n.LV }

// Setting returns a pool's name as the configuration has it.
func (n Name) Setting() string { return Prefix + n.String() }

// IsZero reports whether n names nothing.
func (n Name) IsZero() bool { return n == Name{} }

// mapped returns the name of the device in the device mapper.
func (n Name) mapped() string {
	return strings.ReplaceAll(n.VG, "-", "--") + "-" + strings.ReplaceAll(n.LV, "-", "--")
}

var (
	// validName matches LVM's names. None begins with a dash, so none is taken for an option.
	validName = regexp.MustCompile(`^[A-Za-z0-9_+][A-Za-z0-9_+.-]{0,99}$`)
	ownName   = regexp.MustCompile(`^blockrepl-[A-Za-z0-9.-]*(?:\+([0-9a-f]{12}))?-[0-9a-f]{12}$`)
	// foreign matches the characters that are replaced by dots in the names of logical volumes and tags. Underscores
	// are among them, because LVM reserves words such as _tmeta.
	foreign = regexp.MustCompile(`[^A-Za-z0-9.-]`)
)

// Parse parses the setting `images`. It returns the zero Name for "" and "file:".
func Parse(setting string) (pool Name, err error) {
	if setting == "" || setting == "file:" {
		return Name{}, nil
	}
	rest, isLVM := strings.CutPrefix(setting, Prefix)
	pool.VG, pool.LV, _ = strings.Cut(rest, "/")
	if !isLVM || !validName.MatchString(pool.VG) || !validName.MatchString(pool.LV) {
		return Name{}, fmt.Errorf("images %q: want file: or lvm:GROUP/POOL, as lvm:vg0/thin", setting)
	}
	return pool, nil
}

// nameChars bounds the part of a logical volume's name that comes from the image. The device mapper allows 127
// bytes, and counts dashes twice.
const nameChars = 24

// nameFor returns the name of a new logical volume for the image at path.
func nameFor(path string, random uint64) string {
	name, _, _ := strings.Cut(filepath.Base(path), ".img~") // the rest of a staging image's name is temporary
	name = foreign.ReplaceAllString(strings.TrimSuffix(name, ".img"), ".")
	return fmt.Sprintf("blockrepl-%s-%012x", name[:min(len(name), nameChars)], random>>16)
}

// LinkFor returns the target of a symbolic link to a new logical volume in a disk's pool. The logical volume's name
// holds the disk's id, which is 12 hexadecimal digits.
func LinkFor(pool Name, path, disk string, random uint64) string {
	name := nameFor(path, random)
	at := strings.LastIndex(name, "-")
	return Name{pool.VG, name[:at] + "+" + disk + name[at:]}.Device()
}

// Disk returns the disk's id in the name of a logical volume, or "".
func (n Name) Disk() string {
	if m := ownName.FindStringSubmatch(n.LV); m != nil {
		return m[1]
	}
	return ""
}

// tagPrefix begins the tag that names a logical volume's server.
const tagPrefix = "blockrepl:"

// tagFor returns the tag of a server's logical volumes.
func tagFor(cluster, server string) string {
	return tagPrefix + foreign.ReplaceAllString(cluster, ".") + ":" + server
}

// Linked returns the logical volume that path refers to, if path is a link of this package. The logical volume
// may be inactive or missing.
func Linked(path string) (lv Name, ok bool) {
	target, _ := os.Readlink(path)
	return Target(target)
}

// Target returns the logical volume that a symbolic link with the given target refers to. ok is false unless this
// package could have made the link.
func Target(target string) (lv Name, ok bool) {
	lv = Name{filepath.Base(filepath.Dir(target)), filepath.Base(target)}
	if !ownName.MatchString(lv.LV) || !validName.MatchString(lv.VG) || target != lv.Device() {
		return Name{}, false
	}
	return lv, true
}

// Device returns the target of a link to the logical volume.
func (n Name) Device() string { return "/dev/" + n.String() }
