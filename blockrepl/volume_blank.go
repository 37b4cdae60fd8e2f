package blockrepl

import (
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/resync"
)

// Comes from: openImage, which found a device, or a file with space of its own, where no
// volume was yet. Does: reads it while the server runs, to see whether it is blank: nothing
// else tells that of a new device. Goes to: the state machine, which then creates the volume
// as with a new file; else the operator decides, by init.

// unseen is the reason that status gives for such an image once it is known to hold something.
func unseen(path string) string {
	return fmt.Sprintf("the image %s has content, and the journal knows nothing of it", path)
}

// lookWhetherBlank ends at the first byte that is not zero, and when the volume comes into
// being otherwise: by init, or on another server.
func (v *Volume) lookWhetherBlank() {
	defer v.looking.Store(false)
	w := v.works.Begin("look", v.img.Size())
	defer w.End()
	found, off, err := resync.LookBlank(v.img, w, func() bool {
		select {
		case <-v.sweepEnd:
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
	case <-v.sweepEnd:
	}
}
