package config

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"golang.org/x/sys/unix"
)

// Comes from: check and reload. Does: finds the images whose file system hangs, because even stat blocks there. Goes to:
// the rules, which leave those images alone.

// reloadCheckWait bounds the checks of a reload, in case a file system begins to hang after it has answered.
const reloadCheckWait = 2 * disks.Patiently

// lookups outlives a configuration, so that repeated reloads do not pile calls up on a hung file system.
var lookups = new(disks.Lookups)

// askFileSystem returns once the file system of path answers. It is a variable so that tests can make it hang.
var askFileSystem = func(path string) {
	_, _ = os.Stat(path)                                    // an error is an answer too
	_ = unix.Statfs(filepath.Dir(path), new(unix.Statfs_t)) // NFS may answer the stat from its cache
}

// ImageHangs reports whether the file system of path has not answered for disks.Patiently. After one such wait it
// returns at once, until the file system answers. The empty path, of a volume that names no image, never hangs.
func ImageHangs(path string) bool {
	if path == "" {
		return false
	}
	path = filepath.Clean(path)
	_, err := disks.Look(lookups, path, disks.Patiently, func() (struct{}, error) {
		askFileSystem(path)
		// A symlink must hang whenever its target does, or a second name for a hung image would escape findSharedImages.
		if target, err := filepath.EvalSymlinks(path); err == nil && target != path {
			askFileSystem(target)
		}
		return struct{}{}, nil
	})
	return err != nil
}

// hungImages returns an error for each image that hangs, unless the running server uses it. It asks for all images at
// the same time, so that it waits only once.
func (s *checker) hungImages() []error {
	volumes := s.declaredVolumes()
	found := make([]error, len(volumes))
	var asking sync.WaitGroup
	for i, v := range volumes {
		asking.Go(func() {
			if ImageHangs(v.Image) && (s.usesImage == nil || !s.usesImage(v.ImagePath(s.Data))) {
				found[i] = fmt.Errorf("volume %q: the file system of image %s has not answered for %v", v.Name, v.Image, disks.Patiently)
			}
		})
	}
	asking.Wait()
	return slices.DeleteFunc(found, func(err error) bool { return err == nil })
}
