package server

import (
	"os"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
)

// imageUse returns the allocated bytes of an image in the data directory: those that only it uses, and those that it
// shares with other files. If the allocation is unknown, the full size counts as its own.
func (s *Server) imageUse(e *datadir.Entry) (own, shared int64) {
	path := s.handleOf(e)
	if filepath.Dir(path) != s.opt.imageDir() || !s.lifecycle.IsThere(path) {
		return 0, 0
	}
	split := func(bytes int64, fraction float64) (own, shared int64) {
		shared = int64(fraction * float64(bytes))
		return bytes - shared, shared
	}
	if s.disks.Linked(path) {
		if bytes, ok := s.disks.Allocated(path); ok {
			return split(bytes, s.disks.Shared(path))
		}
	} else if lv, ok := lvm.Linked(path); ok {
		if bytes, err := s.lvm.Allocated(lv); err == nil {
			return bytes, 0
		}
	} else if info, err := os.Stat(path); err == nil { // the entry's size predates any resize
		return split(info.Size()-image.SpaceNeedOf(path, info.Size()).Left, image.SharedOf(path))
	}
	return e.Size, 0
}
