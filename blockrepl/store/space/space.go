// Package space tracks whether the file systems of the journal and the images have space for client writes. It
// is the only place that knows all the reserves:
//
//	replica.SpaceReserve   by the master, on every server in sync: 16 MiB
//	journal.SizesOf        where the journal is, and as much again as ballast
//	ImageReserve           holds images that may still grow
//
// Needs sums them for one file system. A Watch checks all file systems periodically and reports the available
// space to each volume's state machine, so that the master stops numbering writes before any server's disk is
// full (rule M11). An Account is one volume's part of the Watch. If a write runs out of space anyway, the Account
// reports that at once and the write waits; nothing fails and clients see no error.
package space

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"golang.org/x/sys/unix"
)

// FileSystem describes a mounted file system.
type FileSystem struct {
	ID          uint64
	Free, Total int64 // bytes
}

// Below returns the file system of path, or of its nearest existing parent.
func Below(path string) (FileSystem, error) {
	var st unix.Stat_t
	err := unix.Stat(path, &st)
	for errors.Is(err, unix.ENOENT) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
		err = unix.Stat(path, &st)
	}
	var on unix.Statfs_t
	if err == nil {
		err = unix.Statfs(path, &on)
	}
	if err != nil {
		return FileSystem{}, fmt.Errorf("look at the file system of %s: %w", path, err)
	}
	return FileSystem{ID: image.FileSystemID(&st, &on), Free: image.FreeBytes(&on), Total: int64(on.Blocks) * on.Frsize}, nil
}
