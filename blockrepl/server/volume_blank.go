package server

import (
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
)

// Comes from: openImage, when a new volume's image is a device or an allocated file. Does: scans it in the
// background, the only way to know that it is blank. Goes to: the state machine, which then creates the
// volume. If there is content, the operator must run init.

// unseen returns the status text for an image with unknown content.
func unseen(path string) string {
	return fmt.Sprintf("the image %s has content, and the journal knows nothing of it", path)
}

// scanBlank stops at the first non-zero byte, or when init or a peer creates the volume.
func (v *Volume) scanBlank() {
	defer v.scanning.Store(false)
	w := v.works.Begin("look", v.img.Size())
	defer w.End()
	found, off, err := resync.LookBlank(v.img, w, func() bool {
		select {
		case <-v.stopping:
		case <-v.created:
		default:
			return false
		}
		return true
	})
	switch {
	case err != nil:
		v.logr.Error("the image cannot be read, so nobody knows whether it is blank", "err", err)
	case found == resync.HasContent:
		v.logr.Warn("the image has content, and the journal knows nothing of it", "image", v.opt.Image, "offset", off)
	}
	if found != resync.Blank {
		return
	}
	v.logr.Info("the image is new: it holds nothing but zeroes", "image", v.opt.Image)
	v.in.post(replica.Blank{})
	seen := make(chan struct{})
	v.in.call(func() { close(seen) })
	select {
	case <-seen:
	case <-v.stopping:
	}
}
