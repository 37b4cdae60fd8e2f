package attach

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// maxUsersNamed bounds the users listed in a message.
const maxUsersNamed = 4

// users describes the users of the device, such as "mounted on /srv": mounts in any namespace, swap, stacked
// devices, and processes that have it open. lasting is false if there are only processes, which may just be
// probing. The list is limited by our privileges; only the kernel knows all users (see release).
func (d nbdDevice) users() (names []string, lasting bool) {
	numbers := d.numbers()
	names = append(names, d.mounts(numbers)...)
	names = append(names, d.swaps()...)
	names = append(names, d.holders()...)
	lasting = len(names) > 0
	return append(names, d.programs(numbers)...), lasting
}

// usersText joins the names for a message.
func usersText(names []string) string {
	if len(names) == 0 {
		return "by something that this program cannot name"
	}
	if more := len(names) - maxUsersNamed; more > 0 {
		names = append(slices.Clone(names[:maxUsersNamed]), fmt.Sprintf("and %d more", more))
	}
	return strings.Join(names, ", ")
}

// numbers returns the device numbers of the device and its partitions.
func (d nbdDevice) numbers() map[string]bool {
	found := map[string]bool{}
	files, _ := filepath.Glob(d.file("nbd*/dev")) // the pattern is valid
	for _, f := range append(files, d.file("dev")) {
		if number := readTrimmed(f); number != "" {
			found[number] = true
		}
	}
	return found
}

// isDeviceOrPartition reports whether a path names the device or one of its partitions.
func (d nbdDevice) isDeviceOrPartition(path string) bool {
	rest, ok := strings.CutPrefix(path, d.path)
	return ok && (rest == "" || rest[0] == 'p')
}

// mounts returns the device's mount points, each once, from the mount namespaces of all processes.
func (d nbdDevice) mounts(numbers map[string]bool) (names []string) {
	seen := map[string]bool{}
	for _, process := range d.processes() {
		space, err := os.Readlink(filepath.Join(process, "ns/mnt"))
		if err == nil && seen[space] {
			continue
		}
		seen[space] = true
		for _, m := range mountsOf(process) {
			if !numbers[numberOf(m)] && !d.isDeviceOrPartition(m.Source) { // compare the source's path too, because btrfs reports an anonymous device number
				continue
			}
			if name := "mounted on " + m.Mountpoint; !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// mountsOf returns the mounts that a process sees, given its directory in procfs. It returns none if the process has exited.
func mountsOf(process string) []*mountinfo.Info {
	table := readTrimmed(filepath.Join(process, "mountinfo"))
	mounts, _ := mountinfo.GetMountsFromReader(strings.NewReader(table), nil) // the kernel writes no malformed line
	return mounts
}

// numberOf returns the major:minor number of a mount's file system.
func numberOf(m *mountinfo.Info) string { return fmt.Sprintf("%d:%d", m.Major, m.Minor) }

func (d nbdDevice) swaps() (names []string) {
	for line := range strings.Lines(readTrimmed(filepath.Join(d.proc, "swaps"))) {
		if path, _, _ := strings.Cut(line, " "); d.isDeviceOrPartition(path) {
			names = append(names, "swap on "+path)
		}
	}
	return names
}

// holders finds stacked devices: device mapper, md and bcache through holders/, and loop devices through
// their backing file.
func (d nbdDevice) holders() (names []string) {
	whole, _ := filepath.Glob(d.file("holders/*"))
	parts, _ := filepath.Glob(d.file("nbd*/holders/*"))
	for _, h := range append(whole, parts...) {
		names = append(names, "below "+filepath.Base(h))
	}
	loops, _ := filepath.Glob(filepath.Join(d.sys, "loop*/loop/backing_file"))
	for _, l := range loops {
		if d.isDeviceOrPartition(readTrimmed(l)) {
			names = append(names, "below "+filepath.Base(filepath.Dir(filepath.Dir(l))))
		}
	}
	return names
}

// programs finds the processes that have the device open under any path.
func (d nbdDevice) programs(numbers map[string]bool) (names []string) {
	for _, process := range d.processes() {
		if filepath.Base(process) != strconv.Itoa(os.Getpid()) && hasOpen(process, numbers) {
			names = append(names, fmt.Sprintf("open in %s (process %s)", readTrimmed(filepath.Join(process, "comm")), filepath.Base(process)))
		}
	}
	return names
}

// hasOpen reports whether a process has a block device open whose major:minor number is in numbers.
func hasOpen(process string, numbers map[string]bool) bool {
	files, _ := os.ReadDir(filepath.Join(process, "fd")) // the error is ignored, because the process may have exited
	return slices.ContainsFunc(files, func(f os.DirEntry) bool {
		var st unix.Statx_t
		// AT_STATX_DONT_SYNC avoids blocking on a hung file server.
		err := unix.Statx(unix.AT_FDCWD, filepath.Join(process, "fd", f.Name()), unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &st)
		return err == nil && st.Mode&unix.S_IFMT == unix.S_IFBLK && numbers[fmt.Sprintf("%d:%d", st.Rdev_major, st.Rdev_minor)]
	})
}

func (d nbdDevice) processes() []string {
	found, _ := filepath.Glob(filepath.Join(d.proc, "[0-9]*"))
	return found
}
