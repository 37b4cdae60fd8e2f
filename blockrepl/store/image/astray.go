package image

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
)

// Comes from: the server's periodic check of each image. Does: finds out whether the open file was moved or deleted,
// and restores it to its path. Goes to: the file system, through the image's Guard.
//
// A deleted file works for as long as it is open, so nothing else notices that the next start will lack it.

// twinSuffix ends the temporary name, ".NAME.saving", of a file that is about to be renamed to an image's path.
const twinSuffix = ".saving"

func twinOf(path string) string {
	return filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+twinSuffix)
}

// Standing says whether an image's open file is still at its path, or was moved or deleted.
type Standing uint8

// The values of Standing.
const (
	InPlace Standing = iota // the file is at its path, or the image is not a regular file
	Moved                   // the path leads elsewhere or nowhere, but the file has another name
	Deleted                 // the file has no name, and is lost when it is closed
)

// regular returns the image's open file. It returns nil if that is not a regular file, or if the image has failed.
func (im *Image) regular() *os.File {
	if d := im.regularFile(); d != nil && im.failed() == nil {
		return d.f
	}
	return nil
}

// FileName returns the path under which the image's file was opened. It returns "" if that is not a regular file, or if
// the image has failed. Unlike Path, it names the new file after a Mirror has switched to one.
func (im *Image) FileName() string {
	f := im.regular()
	if f == nil {
		return ""
	}
	dir, name := filepath.Split(f.Name())
	if inner, ok := strings.CutSuffix(name, twinSuffix); ok && strings.HasPrefix(inner, ".") {
		return dir + inner[1:]
	}
	return f.Name()
}

// Standing reports whether the image's open file is still the one at path, or was moved or deleted. It may wait for the
// disk.
func (im *Image) Standing(path string) (Standing, error) {
	f := im.regular()
	if f == nil {
		return InPlace, nil
	}
	return ask(im, func() (Standing, error) {
		open, err := f.Stat()
		if err != nil {
			return InPlace, err
		}
		if open.Sys().(*syscall.Stat_t).Nlink == 0 {
			return Deleted, nil
		}
		switch there, err := os.Stat(path); {
		case errors.Is(err, fs.ErrNotExist), errors.Is(err, unix.ENOTDIR), err == nil && !os.SameFile(open, there):
			return Moved, nil
		default:
			return InPlace, err
		}
	})
}

// WithFile runs f while no Mirror can switch the image's file. f must not sync or close the image.
func (im *Image) WithFile(f func()) {
	im.syncing.Lock()
	defer im.syncing.Unlock()
	f()
}

// Moving reports whether the image is being moved to another backing store by a Mirror.
func (im *Image) Moving() bool { return im.mirror.Load() != nil }

// LinkBack durably hard-links the image's open file to path, after the file was Moved. That fails if path is on another
// file system, as below a mount point that is now empty. If another file was at path, it is renamed, and aside is its
// new name.
func (im *Image) LinkBack(path string) (aside string, err error) {
	f := im.regular()
	if f == nil {
		return "", ErrClosed
	}
	return ask(im, func() (string, error) {
		path := behindLinks(path)
		raw, err := f.SyscallConn()
		if err != nil {
			return "", err
		}
		_ = os.Remove(twinOf(path)) // a temporary file left by a crash would make the link fail
		closed := raw.Control(func(fd uintptr) {
			err = unix.Linkat(unix.AT_FDCWD, "/proc/self/fd/"+strconv.Itoa(int(fd)), unix.AT_FDCWD, twinOf(path), unix.AT_SYMLINK_FOLLOW)
		})
		if err = errors.Join(closed, err); err != nil {
			return "", &fs.PathError{Op: "link", Path: path, Err: err}
		}
		aside, _, err := takePath(path)
		return aside, err
	})
}

// Twin is a new, empty image that will replace an image whose file was deleted while open. It has a temporary name
// beside that image's path, and a Mirror fills it.
type Twin struct {
	*Image
	of   *Image
	path string
	// Aside is the new name of a file that Commit found at the image's path and renamed, or "".
	Aside string
}

// Twin creates an empty image under a temporary name beside path, to replace im's deleted file. With makeDir it also
// creates the directory if that is missing.
func (im *Image) Twin(path, reflinkFrom string, makeDir bool) (*Twin, error) {
	o := Options{Size: im.Size(), Create: true, ReflinkFrom: reflinkFrom}
	t, err := ask(im, func() (t *Twin, err error) {
		t = &Twin{of: im, path: behindLinks(path)}
		if makeDir {
			if err := makeDirs(filepath.Dir(t.path)); err != nil {
				return nil, err
			}
		}
		o.Path = twinOf(t.path)
		_ = os.Remove(o.Path) // a temporary file left by a crash would make the Mirror refuse
		t.Image, err = Open(o)
		return t, err
	})
	if err != nil {
		return nil, err
	}
	if d, ok := im.backing().(*guarded); ok {
		t.UseGuard(d.guard)
	}
	return t, nil
}

// Commit durably renames the filled twin to the deleted image's path. Pass it to Mirror.Switch.
func (t *Twin) Commit() (moved bool, err error) {
	if standing, err := t.of.Standing(t.path); standing != Deleted {
		return false, errors.Join(errors.New("the image has moved to another disk meanwhile"), err)
	}
	type outcome struct {
		aside string
		moved bool
	}
	got, err := ask(t.Image, func() (o outcome, err error) {
		o.aside, o.moved, err = takePath(t.path)
		return o, err
	})
	t.Aside = got.aside
	return got.moved, err
}

// Discard closes whichever of the two files the image does not use. It deletes the twin's file unless Commit has
// renamed it.
func (t *Twin) Discard() {
	_ = t.Close()                                                     // its content is no longer needed
	_ = t.of.await(func() error { return os.Remove(twinOf(t.path)) }) // the next attempt tries again
}

// takePath durably renames the temporary file twinOf(path) to path. A file that is already at path is set aside and not
// overwritten, because it may matter to its owner.
func takePath(path string) (aside string, moved bool, err error) {
	if aside, err = SetAside(path); err != nil {
		return "", false, err
	}
	if err := os.Rename(twinOf(path), path); err != nil {
		return aside, false, err
	}
	return aside, true, atomicfile.Host{}.SyncDir(filepath.Dir(path))
}

// SetAside renames a file that has taken the place of an image, and returns its new name, or "" if there is none.
func SetAside(path string) (aside string, err error) {
	aside = fmt.Sprintf("%s.found-%d", path, time.Now().UnixNano())
	if err = os.Rename(path, aside); errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return aside, err
}

// linksMax bounds a chain of symbolic links, as the kernel does.
const linksMax = 40

// behindLinks returns the path that path finally points to, if its last element is a symbolic link. Unlike
// filepath.EvalSymlinks, it works if the target is missing.
func behindLinks(path string) string {
	for range linksMax {
		to, err := os.Readlink(path)
		if err != nil {
			break
		}
		if !filepath.IsAbs(to) {
			to = filepath.Join(filepath.Dir(path), to)
		}
		path = to
	}
	return path
}

// makeDirs durably creates dir and its parents.
func makeDirs(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := makeDirs(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return atomicfile.Host{}.SyncDir(filepath.Dir(dir))
}
