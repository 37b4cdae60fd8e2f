package attach

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// freeDevicesMax bounds the search for a free device.
const freeDevicesMax = 1 << 10

// FreeDevice returns the first NBD device on this host that is neither in use nor reserved, or "" if there is none.
func FreeDevice() string { return freeDevice("/") }

// freeDevice implements FreeDevice for the file tree at root. If the module is not loaded, no device is
// attached; Linux creates devices on demand.
func freeDevice(root string) string {
	promised := reservedDevices(root)
	for i := range freeDevicesMax {
		d := nbdDevice{path: fmt.Sprintf("/dev/nbd%d", i), index: i, sys: filepath.Join(root, "sys/block"), proc: filepath.Join(root, "proc")}
		if d.attached() || slices.ContainsFunc(promised, d.isDeviceOrPartition) {
			continue
		}
		if users, _ := d.users(); len(users) == 0 { // a detached device may still have users
			return d.path
		}
	}
	return ""
}

// reservedDevices returns the NBD devices that this host's configuration files name. They are not free, because a
// systemd unit that is waiting or starts later would mount any volume that is attached to them.
func reservedDevices(root string) (paths []string) {
	units, _ := filepath.Glob(filepath.Join(root, "etc/blockrepl/attach-nbd*")) // the pattern is valid
	for _, u := range units {
		paths = append(paths, "/dev/"+strings.TrimPrefix(filepath.Base(u), "attach-"))
	}
	for _, table := range []string{"fstab", "crypttab", "nbdtab"} {
		for line := range strings.Lines(readTrimmed(filepath.Join(root, "etc", table))) {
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

// freeDeviceHint suggests a free device in place of a busy one.
func freeDeviceHint() string {
	if free := FreeDevice(); free != "" {
		return "name a free device in its place, " + free
	}
	return "name another device, when one is free"
}
