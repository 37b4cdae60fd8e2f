package disks

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
)

// Comes from: the probe of a disk that works. Does: finds the drives below it, through partitions, the device mapper
// and RAID. Goes to: a drain, which is meant to empty a drive.

const (
	// drivesKept is how long the list of a disk's physical drives is cached. It must expire, because pvmove can change
	// the drives while the server runs.
	drivesKept = time.Minute
	// layersMax bounds how many stacked block devices (partitions, device mapper, RAID) are followed down to a drive.
	layersMax = 16
)

// drives caches the names of the physical drives that a disk is on. It is kept when the disk fails.
type drives struct {
	names      []string
	fileSystem uint64
	at         time.Time
}

func (s *Set) findDrives(d *disk, c *Config, fileSystem uint64) {
	s.mu.Lock()
	was := d.drives
	s.mu.Unlock()
	if was.fileSystem == fileSystem && time.Since(was.at) < drivesKept {
		return
	}
	now := drives{drivesOf(c.Path), fileSystem, time.Now()}
	if !c.Pool.IsZero() {
		now.names = drivesOfPool(c.Pool)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	d.drives = now
}

func (s *Set) drivesOfDisk(name string) []string {
	switch {
	case name == Data && s.o.Pool.IsZero():
		return drivesOf(s.dir)
	case name == Data:
		return drivesOfPool(s.o.Pool)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if d := s.find(name); d != nil {
		return d.drives.names
	}
	return nil
}

// Beside returns the other disks that share a physical drive with the named disk. It does no I/O on any disk but Data.
func (s *Set) Beside(name string) (others []Disk) {
	own := s.drivesOfDisk(name)
	for _, d := range s.Known() {
		if d.Name != name && overlap(own, s.drivesOfDisk(d.Name)) {
			others = append(others, d)
		}
	}
	return others
}

// Carries reports whether the file, directory or device at path shares a physical drive with the named disk. It blocks
// if path hangs.
func (s *Set) Carries(disk, path string) bool { return overlap(s.drivesOfDisk(disk), drivesOf(path)) }

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(name string) bool { return slices.Contains(b, name) })
}

// drivesOfPool returns the physical drives that hold a thin pool's data and metadata. Both have a mapped device while
// the pool is active.
func drivesOfPool(pool lvm.Name) (names []string) {
	mapped := "/dev/mapper/" + strings.ReplaceAll(pool.VG, "-", "--") + "-" + strings.ReplaceAll(pool.LV, "-", "--")
	return slices.Concat(drivesOf(mapped+"_tdata"), drivesOf(mapped+"_tmeta"))
}

// drivesOf names the drives that hold a file, or make up a device. Equal names mean one drive. A file system
// without a device counts as a drive of its own.
func drivesOf(path string) []string {
	var st unix.Stat_t
	if unix.Stat(path, &st) != nil {
		return nil
	}
	dev := st.Dev
	if st.Mode&unix.S_IFMT == unix.S_IFBLK {
		dev = st.Rdev
	}
	if unix.Major(dev) != 0 {
		return leaves("/sys/dev/block/"+numberOf(dev), layersMax)
	}
	real, _ := filepath.EvalSymlinks(path)
	above, _ := mountinfo.GetMounts(mountinfo.ParentsFilter(real)) // without mountinfo, the device number names the drive
	switch kind, source := innermost(above); {
	case kind == "zfs":
		pool, _, _ := strings.Cut(source, "/")
		return []string{"zfs " + pool}
	// Each subvolume has its own device number, so use the source's.
	case kind == "btrfs" && unix.Stat(source, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFBLK:
		return leaves("/sys/dev/block/"+numberOf(st.Rdev), layersMax)
	case kind == "btrfs":
		return []string{source}
	}
	return []string{numberOf(dev)}
}

func numberOf(dev uint64) string { return fmt.Sprintf("%d:%d", unix.Major(dev), unix.Minor(dev)) }

// leaves returns the physical drives below the block device whose sysfs directory is dir. It descends through at most
// that many layers.
func leaves(dir string, layers int) (names []string) {
	real, err := filepath.EvalSymlinks(dir)
	if err != nil || layers == 0 {
		return []string{dir}
	}
	if _, err := os.Stat(filepath.Join(real, "partition")); err == nil {
		return leaves(filepath.Dir(real), layers-1)
	}
	below, _ := os.ReadDir(filepath.Join(real, "slaves")) // a physical drive has no underlying devices
	for _, e := range below {
		names = append(names, leaves(filepath.Join(real, "slaves", e.Name()), layers-1)...)
	}
	if len(names) == 0 {
		return []string{real}
	}
	return names
}

// innermost returns the type and the source of the mount that holds a path, given the mounts at and above that path.
func innermost(mounts []*mountinfo.Info) (kind, source string) {
	longest := 0
	for _, m := range mounts {
		if len(m.Mountpoint) >= longest { // a later mount hides an earlier one
			longest = len(m.Mountpoint)
			kind = m.FSType
			source = m.Source
		}
	}
	return kind, source
}
