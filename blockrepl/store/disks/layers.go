package disks

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Comes from: the probe of an image that is a device. Does: also tests the devices below it, because the holes of a
// thin volume are readable without any disk, and a logical volume may span several disks. Goes to: probe_now.go.

// probeStack tests the device at path, and each device that it cannot do without.
func probeStack(path string) error {
	if err := probeDevice(path); err != nil {
		return err
	}
	var st unix.Stat_t
	if unix.Stat(path, &st) != nil || st.Mode&unix.S_IFMT != unix.S_IFBLK {
		return nil
	}
	return probeBelow("/sys/dev/block/"+numberOf(st.Rdev), probeDevice, map[string]bool{})
}

// probeBelow calls probe for all devices that the device with the sysfs directory dir needs, except those in seen.
func probeBelow(dir string, probe func(node string) error, seen map[string]bool) error {
	for _, name := range neededBy(dir) {
		if seen[name] {
			continue
		}
		seen[name] = true
		node := "/dev/" + strings.ReplaceAll(name, "!", "/")
		below := filepath.Join(dir, "slaves", name)
		if _, err := os.Stat(below); errors.Is(err, fs.ErrNotExist) { // the link to a pulled drive leads nowhere
			return fmt.Errorf("%s below the image is gone", node)
		}
		if err := probe(node); err != nil && !errors.Is(err, fs.ErrNotExist) { // a container may lack the node
			return fmt.Errorf("%s below the image: %w", node, err)
		}
		if err := probeBelow(below, probe, seen); err != nil {
			return err
		}
	}
	return nil
}

// neededBy returns the kernel's names of the devices directly below the mapped device with the sysfs directory dir. It
// returns none if the device may survive the failure of one of them, as RAID and multipath do.
func neededBy(dir string) (names []string) {
	uuid, err := os.ReadFile(filepath.Join(dir, "dm", "uuid"))
	if err != nil {
		return nil
	}
	below, _ := os.ReadDir(filepath.Join(dir, "slaves")) // without the list, only the device itself is tested
	for _, e := range below {
		names = append(names, e.Name())
	}
	isLeg := func(name string) bool {
		mapped, _ := os.ReadFile(filepath.Join(dir, "slaves", name, "dm", "name")) // a drive has no such name
		return strings.Contains(string(mapped), "_rimage_") || strings.Contains(string(mapped), "_mimage_")
	}
	if len(names) > 1 && (!strings.HasPrefix(string(uuid), "LVM-") || slices.ContainsFunc(names, isLeg)) {
		return nil
	}
	return names
}
