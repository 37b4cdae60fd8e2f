package server

import (
	"context"
	"path/filepath"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
)

// Comes from: the code that opens, measures and places images. Does: distinguishes files from logical volumes. Goes to:
// package lvm, or the file system.

// activateEvery is the interval at which a server checks that its thin pool is active.
const activateEvery = 10 * time.Second

func (o *Options) imageDir() string { return filepath.Dir(datadir.ImageFile(o.DataDir, "")) }

// openImage opens an image. The pool is zero unless the image is a logical volume of this server.
func (s *Server) openImage(o image.Options) (img *image.Image, pool lvm.Name, err error) {
	if s.lvm.Holds(o.Path) {
		return s.lvm.Open(o)
	}
	img, err = s.opt.OpenImage(o)
	return img, pool, err
}

// imagePlace returns the source of the image's space: its thin pool as configured, or else its path.
func (v *Volume) imagePlace() string {
	if v.pool.IsZero() {
		return v.opt.Image
	}
	return v.pool.Setting()
}

// freeAt returns the free bytes of a directory's file system, or of a pool.
func (s *Server) freeAt(place string) (int64, error) {
	if !strings.HasPrefix(place, lvm.Prefix) {
		return s.opt.Files.Free(place)
	}
	pool, err := lvm.Parse(place)
	if err != nil {
		return 0, err
	}
	free, _, err := s.lvm.Space(pool)
	return free, err
}

// allocated returns the bytes that the image has in its pool, or false if it is not a logical volume.
func (v *Volume) allocated() (bytes int64, ok bool) {
	if v.pool.IsZero() {
		return 0, false
	}
	bytes, err := v.s.lvm.Allocated(v.lv)
	if err != nil {
		bytes = v.Size()
	}
	return min(bytes, v.Size()), true
}

// LogicalVolume returns the image as GROUP/NAME, or "" unless this server created it in a thin pool.
func (v *Volume) LogicalVolume() string {
	if v.pool.IsZero() {
		return ""
	}
	return v.lv.String()
}

// poolSpace returns the free bytes of the pool for new images, and an error if they are fewer than size.
func (s *Server) poolSpace(size int64) (free int64, err error) {
	if err := s.lvm.Activate(); err != nil {
		return 0, lifecycle.Errorf("server %s: %w", s.opt.ID, err)
	}
	if free, _, err = s.lvm.Space(s.opt.Pool); err == nil && free < size {
		err = lifecycle.Errorf("server %s: thin pool %s lacks %d MiB to take all of it; add --force if it will have space", s.opt.ID, s.opt.Pool, (size-free)>>20+1)
	}
	return free, err
}

// runActivation keeps the pool active until ctx ends. Placement cannot measure an inactive pool, and a server
// without volumes has no other reason to activate it.
func (s *Server) runActivation(ctx context.Context) {
	for failed := false; ; {
		err := s.lvm.Activate()
		if err != nil && !failed {
			s.opt.Logger.Warn("the thin pool cannot be used, so this server takes no new copies; it tries again by itself", "pool", s.opt.Pool.String(), "err", err)
		}
		if failed = err != nil; !clock.Sleep(ctx, activateEvery) {
			return
		}
	}
}
