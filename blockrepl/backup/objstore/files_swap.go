package objstore

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// Comes from: the uploader, with a new manifest. Does: compares and replaces a file under flock, which also works on
// NFS. Goes to: the directory.

const (
	// swapsDir holds the lock files, apart from the objects.
	swapsDir = "locks"
	// swapWait bounds the wait for a lock, and swapAgain is the polling interval.
	swapWait  = 10 * time.Second
	swapAgain = 50 * time.Millisecond
)

// tagOf returns the version tag for a file's content.
func tagOf(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}

func (f *files) Load(ctx context.Context, name string, bytesMax int) (b []byte, tag string, err error) {
	if b, err = f.Get(ctx, name, bytesMax); err != nil {
		return nil, "", err
	}
	return b, tagOf(b), nil
}

func (f *files) Swap(ctx context.Context, name string, b []byte, tag string) (string, error) {
	for end := time.Now().Add(swapWait); ; {
		_, err := run(ctx, f.root, func(moved keepalive) (struct{}, error) { return struct{}{}, f.swap(name, b, tag, moved) })
		if !errors.Is(err, errHeld) || time.Now().After(end) {
			return tagOf(b), f.failed("store", name, err)
		}
		if !clock.Sleep(ctx, swapAgain) {
			return "", ctx.Err()
		}
	}
}

// errHeld means that another server holds the lock file. It holds the lock only to replace one file, so Swap retries.
var errHeld = errors.New("another server has locked it")

func (f *files) swap(name string, b []byte, tag string, moved keepalive) error {
	unlock, err := f.lock(name)
	if err != nil {
		return err
	}
	defer unlock()
	had, err := f.read(name, swapBytes, moved)
	if err != nil && !errors.Is(err, ErrMissing) {
		return err
	}
	if there := err == nil; there != (tag != "") || there && tagOf(had) != tag {
		return ErrExists
	}
	return f.store(name, b, false, moved)
}

// swapBytes bounds an object that can be swapped.
const swapBytes = ManifestBytes + 1024

// lock locks a name among the servers that share the directory. It locks nothing if the file system lacks flock or
// another user owns the file. That is safe, because a lost manifest update is recovered from the log segment names.
func (f *files) lock(name string) (unlock func(), err error) {
	path := filepath.Join(f.root, swapsDir, filepath.FromSlash(name))
	if err := f.makeDir(filepath.Dir(path)); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o660)
	if errors.Is(err, os.ErrPermission) {
		return func() {}, nil
	}
	if err != nil {
		return nil, err
	}
	_ = file.Chmod(f.access() & 0o666) // fails on another server's file, which already has this mode
	switch err := unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB); {
	case err == nil, errors.Is(err, unix.ENOLCK), errors.Is(err, unix.EOPNOTSUPP), errors.Is(err, unix.ENOSYS), errors.Is(err, unix.EBADF):
		return func() { file.Close() }, nil // closing releases the lock
	case errors.Is(err, unix.EWOULDBLOCK), errors.Is(err, unix.EINTR):
		return nil, errors.Join(errHeld, file.Close())
	default:
		return nil, errors.Join(fmt.Errorf("lock %s: %w", path, err), file.Close())
	}
}
