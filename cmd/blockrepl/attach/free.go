package attach

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// freeDevicesMax bounds the search for a free device: the kernel makes so many at most.
const freeDevicesMax = 1 << 10

// FreeDevice returns the first NBD device on this host that is neither in use nor reserved, or "" if there is none.
func FreeDevice() string { return freeDevice("/") }

// freeDevice names a device that a volume can be attached to on this host; "" when all are taken. Below root, the
// host's, are its files. Without the module none is taken, and Linux makes the next one when it is asked for.
func freeDevice(root string) string {
	promised := reservedDevices(root)
	for i := range freeDevicesMax {
		d := nbdDevice{path: fmt.Sprintf("/dev/nbd%d", i), index: i, sys: filepath.Join(root, "sys/block"), proc: filepath.Join(root, "proc")}
		if d.attached() || slices.ContainsFunc(promised, d.isPart) {
			continue
		}
		if users, _ := d.users(); len(users) == 0 { // it may have been detached below somebody
			return d.path
		}
	}
	return ""
}

// reservedDevices are those that files of this host speak of. Who waits for a server, or starts later, mounts what
// is attached there then.
func reservedDevices(root string) (paths []string) {
	units, _ := filepath.Glob(filepath.Join(root, "etc/blockrepl/attach-nbd*")) // the pattern is sound
	for _, u := range units {
		paths = append(paths, "/dev/"+strings.TrimPrefix(filepath.Base(u), "attach-"))
	}
	for _, table := range []string{"fstab", "crypttab", "nbdtab"} {
		text, err := os.ReadFile(filepath.Join(root, "etc", table))
		if err != nil {
			continue
		}
		for line := range strings.Lines(string(text)) {
			line, _, _ = strings.Cut(line, "#")
			for _, word := range strings.Fields(line) {
				if name := strings.TrimPrefix(word, "/dev/"); strings.HasPrefix(name, "nbd") {
					paths = append(paths, "/dev/"+name)
				}
			}
		}
	}
	return paths
}

// freeDeviceHint has people take a free device in place of another one.
func freeDeviceHint() string {
	if free := FreeDevice(); free != "" {
		return "name a free device in its place, " + free
	}
	return "name another device, when one is free"
}
