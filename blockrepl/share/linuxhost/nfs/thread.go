package nfs

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"
)

// onOwnThread runs work on a thread that ends afterwards, so work may change the thread's namespaces and root directory.
func onOwnThread(work func() error) error {
	result := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() != unix.Getpid() {
			result <- work()
			return
		}
		// The main thread never ends, and /proc/self describes it. While it is locked here, work gets another thread.
		defer runtime.UnlockOSThread()
		result <- onOwnThread(work)
	}()
	return <-result
}

// inNamespace runs work on a thread of its own in the share's network namespace.
func inNamespace(dir shareDir, work func() error) error {
	namespace, err := os.Open(dir.namespace())
	if err != nil {
		return err
	}
	defer namespace.Close()
	return onOwnThread(func() error {
		if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("enter the network namespace %s: %w", dir.namespace(), err)
		}
		return work()
	})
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
