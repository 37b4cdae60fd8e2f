package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"golang.org/x/sys/unix"
)

// Comes from: hostRules. Does: checks image files and devices as the server will when it opens them. Goes to:
// check and reload.

// images returns the volumes whose images need checking. It omits the images that the running server uses, and those on
// a configured disk or in a thin pool, which other rules check.
func (s *checker) images() []Volume {
	if s.usesImage == nil && !s.dataUsable() {
		return nil // the process that holds the data directory also holds the images
	}
	var list []Volume
	for _, v := range s.declaredVolumes() {
		if s.usesImage != nil && ImageHangs(v.Image) && s.usesImage(v.ImagePath(s.Data)) {
			continue // even onDisk would block
		}
		if path := v.ImagePath(s.Data); !s.onDisk(path) && (s.usesImage == nil || !s.usesImage(path)) && !s.lvm().Manages(path) {
			list = append(list, v)
		}
	}
	return list
}

func findImages(s *checker, p *problems) {
	for _, v := range s.images() {
		own := v.Image != ""
		v.Image = v.ImagePath(s.Data)
		_, err := os.Stat(v.Image)
		// Check an image only if it exists, or lies outside the data directory's images/. The server creates any other
		// image along with the data directory.
		if err == nil || own && filepath.Dir(v.Image) != filepath.Join(s.Data, "images") {
			p.add(checkImage(v))
		}
	}
}

// findSharedImages reports volumes that share an image through a symlink, a hard link or a second device
// node.
func findSharedImages(s *checker, p *problems) {
	seen := map[image.Identity]Volume{}
	for _, v := range s.declaredVolumes() {
		path := v.ImagePath(s.Data)
		if ImageHangs(v.Image) || s.onDisk(path) {
			continue
		}
		id := image.IdentityOf(path)
		other, ok := seen[id]
		if !ok {
			seen[id] = v
			continue
		}
		at := other.ImagePath(s.Data)
		if s.usesImage == nil || !s.usesImage(path) || !s.usesImage(at) {
			p.addf("volumes %q and %q have the same image: %s is %s", other.Name, v.Name, path, at)
		}
	}
}

// findLongImages reports images that exceed their file system's maximum file size.
func findLongImages(s *checker, p *problems) {
	for _, v := range s.images() {
		if err := image.CheckFileSize(v.ImagePath(s.Data), int64(v.Size)); err != nil {
			p.addf("volume %q: image: %w", v.Name, err)
		}
	}
}

// checkImage checks a volume's image. A missing file is accepted if the server can create it.
func checkImage(v Volume) error {
	st, err := os.Stat(v.Image)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if err := cmp.Or(image.MayCreate(v.Image), image.DirThere(v.Image)); err != nil {
			return fmt.Errorf("volume %q: image: %w", v.Name, err)
		}
		return checkWritableDir(fmt.Sprintf("volume %q: image", v.Name), filepath.Dir(v.Image))
	case err != nil:
		return fmt.Errorf("volume %q: image: %w", v.Name, err)
	case st.Mode().IsRegular() || st.Mode().Type() == fs.ModeDevice:
		return checkImageFree(v, st)
	}
	return fmt.Errorf("volume %q: image %s is neither a file nor a block device", v.Name, v.Image)
}

// checkImageFree checks that no other process holds the image, as the server does: by locking a file, or
// opening a device exclusively.
func checkImageFree(v Volume, st fs.FileInfo) error {
	flags := os.O_RDWR // nothing is written, but the open fails on a read-only or inaccessible device
	if !st.Mode().IsRegular() {
		flags |= unix.O_EXCL // on a block device without O_CREAT: fails when mounted or held
	}
	f, err := os.OpenFile(v.Image, flags, 0)
	if errors.Is(err, unix.EBUSY) {
		return fmt.Errorf("volume %q: image %s is in use, mounted or held by another process: %w", v.Name, v.Image, err)
	}
	if err != nil {
		return fmt.Errorf("volume %q: image: %w", v.Name, err)
	}
	defer f.Close()
	if !st.Mode().IsRegular() {
		return nil
	}
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	locked := unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
	if locked || errors.Is(unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) {
		return fmt.Errorf("volume %q: image %s is locked by another process", v.Name, v.Image)
	}
	return nil
}
