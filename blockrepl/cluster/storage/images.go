package storage

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the other files of this package, and the status. Does: finds and measures the images of running and
// removed volumes. Goes to: packages disks and lvm, or the file system.

// handleOf returns the path that a volume's image has now.
func (s *Storage) handleOf(e *datadir.Entry) string {
	if e.IsRemoved() {
		return e.Aside(e.Path(s.host.DataDir))
	}
	return e.Path(s.host.DataDir)
}

// nameOfImage returns the name by which commands know the volume whose image has the path handle.
func (s *Storage) nameOfImage(handle string) string {
	return cmp.Or(s.host.ImageOf(handle), disks.NameIn(s.Lifecycle.Removed(), s.host.DataDir, handle))
}

// imageUse returns the allocated bytes of an image in the data directory: those that only it uses, and those that it
// shares with other files. Both are 0 on a disk or pool that has failed. A file that exists only in Host.Files counts in full.
func (s *Storage) imageUse(e *datadir.Entry) (own, shared int64) {
	path := s.handleOf(e)
	if filepath.Dir(path) != s.host.ImageDir() || !s.Lifecycle.IsThere(path) {
		return 0, 0
	}
	split := func(bytes int64, fraction float64) (own, shared int64) {
		shared = int64(fraction * float64(bytes))
		return bytes - shared, shared
	}
	if s.host.Disks.Linked(path) {
		bytes, answers := s.host.Disks.Allocated(path)
		if !answers {
			return 0, 0
		}
		return split(bytes, s.host.Disks.Shared(path))
	}
	if _, thin := lvm.Linked(path); thin {
		return s.allocatedAt(path, e.Size), 0
	}
	if info, err := os.Stat(path); err == nil { // use the file's size, because the entry has only the size at creation
		return split(info.Size()-image.SpaceNeedOf(path, info.Size()).Left, image.SharedOf(path))
	}
	return e.Size, 0
}

// allocatedAt returns the bytes that the image at the path handle takes, or 0 if that is unknown.
func (s *Storage) allocatedAt(handle string, size int64) (bytes int64) {
	if s.host.Disks.Linked(handle) {
		bytes, _ = s.host.Disks.Allocated(handle)
	} else if lv, ok := lvm.Linked(handle); ok {
		bytes, _ = s.host.LVM.Allocated(lv)
	} else if need := image.SpaceNeedOf(handle, size); need.Total > 0 {
		bytes = max(0, size-need.Left)
	}
	return bytes
}

// imageBytes returns the space that deleting an image in the data directory would free.
func (s *Storage) imageBytes(e *datadir.Entry) int64 {
	own, _ := s.imageUse(e)
	return own
}

// formerCopy returns the bytes that an image of the volume still occupies on this server, or 0.
func (s *Storage) formerCopy(id record.VolumeID) int64 {
	e, ok := s.Lifecycle.Entry(id)
	if !ok {
		return 0
	}
	return s.imageBytes(&e)
}

// FormerBytes returns the space that the former copies take, by SERVER/DISK.
func (s *Storage) FormerBytes() map[string]int64 {
	bytes := map[string]int64{}
	for _, e := range s.Lifecycle.Removed() {
		if e.IsFormerCopy() {
			bytes[s.host.ID.String()+"/"+s.host.DiskOf(s.handleOf(&e))] += s.imageBytes(&e)
		}
	}
	return bytes
}

// largestKept names the former copy or removed volume that takes the most space, apart from the given volume's.
func (s *Storage) largestKept(except record.VolumeID) (name string) {
	var most int64
	for _, e := range s.Lifecycle.Removed() {
		if bytes := s.imageBytes(&e); bytes > most && e.UUID != except {
			name = e.Aside(e.Name)
			most = bytes
		}
	}
	return name
}

// Images lists the images of running and removed volumes.
func (s *Storage) Images() []heal.Image { return slices.Collect(maps.Values(s.byHandle())) }

func (s *Storage) byHandle() map[string]heal.Image {
	images := map[string]heal.Image{}
	for _, v := range s.host.All() {
		if id := v.ID(); !v.State().Witness && !id.IsZero() && v.InDataDir() {
			images[v.Path()] = heal.Image{ID: id, Name: v.Name(), Disk: s.host.Disks.Of(v.Path()), Failed: v.Image == nil || v.ImageFailure() != nil}
		}
	}
	for _, e := range s.Lifecycle.Removed() {
		if handle := s.Lifecycle.KeptImage(&e); handle != "" {
			images[handle] = s.keptImage(&e, s.host.Disks.Of(handle))
		}
	}
	return images
}

func (s *Storage) keptImage(e *datadir.Entry, disk string) heal.Image {
	kept := s.Lifecycle.DescribeKept(e)
	kept.Keepers = client.KeptOn(s.host.ID.String())
	return heal.Image{ID: e.UUID, Name: e.Name, Disk: disk, Kept: &kept}
}

// Strays names the images on a disk that Images omits: those of volumes that do not run, and of unfinished clones.
func (s *Storage) Strays(disk string) (names []string) {
	known := s.byHandle()
	for _, handle := range s.host.Disks.Handles(disk) {
		if _, ok := known[handle]; !ok && !disks.IsSpare(handle) {
			names = append(names, s.nameOfImage(handle))
		}
	}
	return names
}
