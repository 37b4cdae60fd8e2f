// Package configfs configures the kernel's iSCSI and NVMe targets. In configfs a directory is an object of the kernel,
// a file is one of its attributes, and a symbolic link connects two objects.
//
// Make, Link, List and Remove tolerate what is done already, so that a program can repeat its steps after a crash.
// Any call may wait inside the kernel for as long as the object's requests hang, and nothing can interrupt it there.
package configfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// Root is where configfs is mounted.
const Root = "/sys/kernel/config"

// mounting keeps two shares from mounting configfs twice.
var mounting sync.Mutex

// Mount mounts configfs at Root, unless it is there.
func Mount() error {
	mounting.Lock()
	defer mounting.Unlock()
	if IsMounted() {
		return nil
	}
	if err := LoadModules("configfs"); err != nil {
		return err
	}
	err := unix.Mount("configfs", Root, "configfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "")
	if err != nil && !IsMounted() { // systemd mounts it too, as soon as the module is loaded
		return fmt.Errorf("mount configfs at %s: %w", Root, err)
	}
	return nil
}

// IsMounted reports whether configfs is mounted at Root.
func IsMounted() bool {
	const magic = 0x62656570
	var stat unix.Statfs_t
	err := unix.Statfs(Root, &stat)
	return err == nil && stat.Type == magic
}

// Read returns the value of an attribute, without the white space around it.
func Read(path string) (string, error) {
	value, err := os.ReadFile(path)
	return strings.TrimSpace(string(value)), err
}

// Write sets an attribute. It adds no newline, and the kernel does not see an empty value. An error names the attribute
// and the value.
func Write(path, value string) error {
	if err := write(path, value); err != nil {
		return fmt.Errorf("set %s to %q: %w", path, value, err)
	}
	return nil
}

// WriteSecret is like Write, but an error names only the attribute. It first makes the attribute private, because the
// kernel lets every user of the host read it.
func WriteSecret(path, secret string) error {
	if err := os.Chmod(path, 0o600); err != nil {
		return err
	}
	if err := write(path, secret); err != nil {
		return fmt.Errorf("set %s: %w", path, err)
	}
	return nil
}

// write makes a single system call for the value, because the kernel takes each call for a whole value.
func write(path, value string) error {
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	_, err = unix.Write(fd, []byte(value))
	return err
}

// Make makes an object and the objects above it, unless they exist.
func Make(path string) error {
	return os.MkdirAll(path, 0o755)
}

// Link makes a link at path to the object target, unless that link exists.
func Link(target, path string) error {
	err := os.Symlink(target, path)
	if errors.Is(err, fs.ErrExist) && leadsTo(path, target) {
		return nil
	}
	return err
}

// leadsTo compares resolved paths, because configfs rewrites the target of a link as a relative path.
func leadsTo(link, target string) bool {
	got, linkErr := filepath.EvalSymlinks(link)
	want, targetErr := filepath.EvalSymlinks(target)
	return linkErr == nil && targetErr == nil && got == want
}

// List returns the sorted names of the objects and links in a directory, without its attributes. It returns none if the
// directory does not exist.
func List(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var names []string
	for _, entry := range entries {
		if !entry.Type().IsRegular() {
			names = append(names, entry.Name())
		}
	}
	return names, err
}

// Remove removes objects and links in the given order, and skips those that do not exist. The kernel refuses to remove
// an object that a link leads to, or in which a program has made another object or a link.
func Remove(paths ...string) error {
	for _, path := range paths {
		err := os.Remove(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
