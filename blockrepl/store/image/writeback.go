package image

import (
	"errors"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/journal/record"
)

// comes from: the small, scattered writes since the last fsync
// does:       sends them from the page cache to the disk, a few at a time
// goes to:    Sync, which then has little left to write
//
// An fsync queues all dirty blocks at once, and a journal on the same disk waits behind thousands of them. Durability
// does not depend on this file, because the fsync still covers every block.

// backlog holds the offsets of the scattered writes that may not have reached the disk.
type backlog struct {
	mu    sync.Mutex
	pass  []int64 // the rest of the current pass over the image, ascending
	fresh []int64 // the writes since that pass began; at most backlogMax
	end   int64   // of the latest write
}

// note adds the small writes of a group. Consecutive writes count once, because the kernel merges them.
func (b *backlog) note(group []Change) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range group {
		c := &group[i]
		if c.Kind != record.KindWrite || c.Len >= writeBackLeast {
			continue
		}
		if c.Off != b.end && len(b.fresh) < backlogMax {
			b.fresh = append(b.fresh, c.Off)
		}
		b.end = c.Off + c.Len
	}
}

// take removes the next writeBackDepth writes, and returns an extent that covers them. The extent is empty if too few
// writes are left for another pass.
func (b *backlog) take() record.Extent {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.pass) == 0 {
		if len(b.fresh) < backlogLeast {
			return record.Extent{}
		}
		slices.Sort(b.fresh)
		b.pass = slices.Compact(b.fresh)
		b.fresh = nil
	}
	n := min(len(b.pass), writeBackDepth)
	x := record.Extent{Lo: b.pass[0], Hi: b.pass[n-1] + writeBackLeast}
	b.pass = b.pass[n:]
	if len(b.pass) > 0 {
		x.Hi = b.pass[0]
	}
	return x
}

func (b *backlog) forget() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pass = nil
	b.fresh = nil
}

// WriteBackSome sends a few of the small writes since the last Sync to the disk, and waits for them. It makes nothing
// durable. It returns false once further calls would not shorten the next Sync much. A failure is final, because the
// kernel does not report the lost write again to the next fsync.
func (im *Image) WriteBackSome() (more bool, err error) {
	x := im.backlog.take()
	if x.Len() == 0 {
		return false, nil
	}
	im.syncing.Lock()
	defer im.syncing.Unlock()
	im.flushing.Lock()
	defer im.flushing.Unlock()
	d := im.osFile()
	if err := im.failed(); err != nil || d == nil {
		return false, err
	}
	more, err = ask(im, func() (bool, error) { return d.writeBackAndWait(x) })
	if err != nil {
		return false, im.failWriteBack(x, err)
	}
	return more, nil
}

// failWriteBack fails the image. The result is never ErrNoSpace, because data is lost, so waiting would not help.
func (im *Image) failWriteBack(x record.Extent, err error) error {
	if isNoSpace(err) {
		err = errors.New("the kernel dropped writes because the disk or thin pool was full, so this image lacks data")
	}
	return im.fail("sync", x, err)
}

// writeBackAndWait writes the dirty pages of x. It first makes the call without flags, which does nothing, so that a
// sandbox's refusal cannot be mistaken for a lost write.
func (d *file) writeBackAndWait(x record.Extent) (supported bool, err error) {
	if unix.SyncFileRange(d.fd, x.Lo, x.Len(), 0) != nil {
		return false, nil
	}
	return true, writeOut(d.fd, x)
}
