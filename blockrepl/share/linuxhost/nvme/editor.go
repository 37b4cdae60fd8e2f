package nvme

import (
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
)

// editor makes every change to nvmet and to the inventories, so that tests can stop the process at each one.
type editor struct {
	fault func() error // if it is set and returns an error, the change is not made
}

func (e *editor) change(do func() error) error {
	if e.fault != nil {
		if err := e.fault(); err != nil {
			return err
		}
	}
	return do()
}

// mkdir fails if the object exists, because that object would be somebody else's.
func (e *editor) mkdir(path string) error {
	return e.change(func() error { return os.Mkdir(path, 0o755) })
}

func (e *editor) write(path, value string) error {
	return e.change(func() error { return configfs.Write(path, value) })
}

func (e *editor) writeSecret(path, secret string) error {
	return e.change(func() error { return configfs.WriteSecret(path, secret) })
}

func (e *editor) writeAll(dir string, attributes []attribute) error {
	for _, a := range attributes {
		path := filepath.Join(dir, a.path)
		if a.isOptional && !exists(path) {
			continue
		}
		if err := e.write(path, a.value); err != nil {
			return err
		}
	}
	return nil
}

func (e *editor) link(target, path string) error {
	return e.change(func() error { return configfs.Link(target, path) })
}

func (e *editor) remove(paths ...string) error {
	for _, path := range paths {
		if err := e.change(func() error { return configfs.Remove(path) }); err != nil {
			return err
		}
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// isInUse reports whether the kernel has refused to remove an object because a link leads to it, or it is not empty.
func isInUse(err error) bool { return errors.Is(err, unix.EBUSY) || errors.Is(err, unix.ENOTEMPTY) }
