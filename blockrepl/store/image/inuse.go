package image

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// lockFile takes both common kinds of lock: an open-file-description lock on the whole file, as QEMU's tools
// and blockrepl do (it also works within this process), and flock, as scripts do. It also checks for a loop
// device, which takes no lock.
func lockFile(f *os.File, path string) error {
	fd := int(f.Fd())
	whole := unix.Flock_t{Type: unix.F_WRLCK}
	err := uninterrupted(func() error { return unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &whole) })
	if err == nil {
		err = uninterrupted(func() error { return unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB) })
	}
	if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EACCES) {
		return fmt.Errorf("%w by %s", ErrInUse, fileHolder(f))
	}
	if err != nil {
		return fmt.Errorf("lock: %w", err)
	}
	if loop := loopOn(path); loop != "" {
		return fmt.Errorf("%w by loop device %s; detach it with losetup -d", ErrInUse, loop)
	}
	return nil
}

// loopOn returns the loop device backed by the file, if any.
func loopOn(path string) string {
	path, err := filepath.Abs(path)
	if err != nil {
		return ""
	}
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real
	}
	files, _ := filepath.Glob("/sys/block/loop*/loop/backing_file")
	for _, f := range files {
		if b, err := os.ReadFile(f); err == nil && strings.TrimSpace(string(b)) == path {
			return "/dev/" + filepath.Base(filepath.Dir(filepath.Dir(f)))
		}
	}
	return ""
}

// fileHolder describes the process that has the same file open, as far as /proc shows.
func fileHolder(f *os.File) string {
	st, err := f.Stat()
	if err != nil {
		return "another process"
	}
	want := st.Sys().(*syscall.Stat_t)
	return processWith(func(st *syscall.Stat_t) bool { return st.Dev == want.Dev && st.Ino == want.Ino }, int(f.Fd()))
}

// deviceHolder describes the device's user: a mount, a stacked device or a process.
func deviceHolder(path string) string {
	var st syscall.Stat_t
	if err := syscall.Stat(path, &st); err != nil {
		return "another process"
	}
	major, minor := int(unix.Major(uint64(st.Rdev))), int(unix.Minor(uint64(st.Rdev)))
	mounts, _ := mountinfo.GetMounts(nil) // only a message depends on it
	for _, m := range mounts {
		if m.Major == major && m.Minor == minor {
			return "the file system mounted at " + m.Mountpoint
		}
	}
	if on, _ := filepath.Glob(fmt.Sprintf("/sys/dev/block/%d:%d/holders/*", major, minor)); len(on) > 0 {
		return "device " + filepath.Base(on[0])
	}
	return processWith(func(o *syscall.Stat_t) bool {
		return o.Mode&syscall.S_IFMT == syscall.S_IFBLK && o.Rdev == st.Rdev
	}, -1)
}

// processWith describes, for an error message, a process that has a file open for which match returns true. It ignores
// the descriptor number own of this process.
func processWith(match func(*syscall.Stat_t) bool, own int) string {
	pids, _ := filepath.Glob("/proc/[0-9]*")
	self := fmt.Sprint(os.Getpid())
	for i, dir := range pids {
		if i == holdersMax {
			break
		}
		fds, _ := os.ReadDir(dir + "/fd")
		pid := filepath.Base(dir)
		for _, fd := range fds {
			var st syscall.Stat_t
			if syscall.Stat(dir+"/fd/"+fd.Name(), &st) != nil || !match(&st) {
				continue
			}
			if pid == self && fd.Name() == fmt.Sprint(own) {
				continue
			}
			if pid == self {
				return "this process"
			}
			name, _ := os.ReadFile(dir + "/comm")
			return fmt.Sprintf("process %s (%s)", pid, strings.TrimSpace(string(name)))
		}
	}
	return "another process"
}
