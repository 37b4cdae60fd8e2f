package nfs

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/address"
	"golang.org/x/sys/unix"
)

// inNamespace runs work on a thread of its own in the share's network namespace.
func inNamespace(dir shareDir, work func() error) error {
	return address.InNamespace(dir.namespace(), work)
}

// isMountPoint reports whether another file system is mounted at the directory path. It never waits for a device.
func isMountPoint(path string) bool {
	var inner, outer unix.Stat_t
	if unix.Stat(filepath.Dir(path), &outer) != nil {
		return false
	}
	err := unix.Lstat(path, &inner)
	if err != nil {
		return err == unix.EIO // that is how an XFS answers after a shutdown
	}
	return inner.Dev != outer.Dev
}

// mountAt makes the directory path, and mounts a file system there.
func mountAt(path, source, kind, options string) error {
	if err := os.Mkdir(path, 0o700); err != nil {
		return err
	}
	if err := unix.Mount(source, path, kind, unix.MS_NOSUID|unix.MS_NODEV, options); err != nil {
		return fmt.Errorf("mount %s as %s: %w; see the kernel's log", source, kind, err)
	}
	return nil
}

// writeValue writes to one of the kernel's files, in a single call.
func writeValue(path, value string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.WriteString(value + "\n")
	return err
}
