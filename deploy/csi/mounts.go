package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	mount "k8s.io/mount-utils"
)

// mounts is the mount table. The driver consults it instead of the paths themselves, because a stat on a file system
// whose device waits or has failed would hang or fail too.
type mounts []mount.MountInfo

func readMounts() (mounts, error) {
	table, err := mount.ParseMountInfo("/proc/self/mountinfo")
	return table, internal(err)
}

// internal turns an error of this host, or nil, into a gRPC error.
func internal(err error) error {
	if err == nil {
		return nil
	}
	return status.Error(codes.Internal, err.Error())
}

// canonical returns a path as the mount table spells it.
func canonical(path string) string {
	path = filepath.Clean(path)
	if dir, err := filepath.EvalSymlinks(filepath.Dir(path)); err == nil {
		return filepath.Join(dir, filepath.Base(path))
	}
	return path
}

// at returns the topmost mount on a canonical path, or nil.
func (t mounts) at(path string) *mount.MountInfo {
	for i := range slices.Backward(t) {
		if t[i].MountPoint == path {
			return &t[i]
		}
	}
	return nil
}

// of returns the mounts of the file system on a device, and the bind mounts of its device node.
func (t mounts) of(device string) (list mounts) {
	name := filepath.Base(device)
	// The file may be missing, because the kernel creates devices on demand.
	number := readTrimmed(filepath.Join("/sys/block", name, "dev"))
	for _, m := range t {
		if isNode(&m) && m.Root == "/"+name || fmt.Sprintf("%d:%d", m.Major, m.Minor) == number {
			list = append(list, m)
		}
	}
	return list
}

// except returns the mounts that are on none of the paths.
func (t mounts) except(paths ...string) mounts {
	return slices.DeleteFunc(slices.Clone(t), func(m mount.MountInfo) bool { return slices.Contains(paths, m.MountPoint) })
}

// isNode reports whether a mount is the bind mount of a device node.
func isNode(m *mount.MountInfo) bool { return m.FsType == "devtmpfs" }

func isReadOnly(m *mount.MountInfo) bool { return slices.Contains(m.MountOptions, "ro") }

// withDevice calls use with a descriptor of the device.
func withDevice(path string, use func(*os.File) error) error {
	f, err := os.Open(path)
	if err != nil {
		return internal(err)
	}
	defer f.Close()
	if err := use(f); err != nil {
		return status.Errorf(codes.Internal, "%s: %v", path, err)
	}
	return nil
}

// protect sets or clears a device's write protection in the kernel, because a read-only bind mount of the device node
// would not prevent writes.
func protect(path string, on bool) error {
	value := 0
	if on {
		value = 1
	}
	return withDevice(path, func(f *os.File) error { return unix.IoctlSetPointerInt(int(f.Fd()), unix.BLKROSET, value) })
}

// readTrimmed returns the text of a file in sysfs or procfs without its final newline, or "" if there is no such file.
func readTrimmed(path string) string {
	text, _ := os.ReadFile(path)
	return strings.TrimSpace(string(text))
}

// attribute returns a number from a device's directory in sysfs.
func attribute(device, name string) (n int64, err error) {
	text, err := os.ReadFile(filepath.Join("/sys/block", filepath.Base(device), name))
	if err == nil {
		_, err = fmt.Sscan(string(text), &n)
	}
	return n, internal(err)
}
