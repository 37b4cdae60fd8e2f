package storage

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
)

// Comes from: package reclaim, and disks that are nearly full. Does: offers the former copies of volumes for deletion.
// Goes to: package lifecycle, which deletes one unless its volume may need it.

// formerCopyWait bounds the check and the deletion of one former copy.
const formerCopyWait = 2 * time.Second

// formerCopies offers to delete the copies of volumes of which this server is no longer a member, to free space. It
// implements reclaim.Source.
type formerCopies struct{ s *Storage }

func (f formerCopies) Offers() []reclaim.Offer {
	images, err := space.Below(f.s.host.ImageDir())
	if journal, _ := space.Below(f.s.host.JournalHome()); err != nil || images.ID != journal.ID {
		return nil
	}
	return f.offers(slices.DeleteFunc(f.s.Lifecycle.Removed(), func(e datadir.Entry) bool {
		_, thin := lvm.Linked(e.Aside(e.Path(f.s.host.DataDir)))
		return !e.IsFormerCopy() || thin || f.s.host.Disks.Linked(f.s.handleOf(&e))
	}), f.s.host.Reclaim.Freed)
}

// offers returns the offers for former copies on one disk. freed receives the bytes of each that is deleted.
func (f formerCopies) offers(copies []datadir.Entry, freed func(bytes int64)) []reclaim.Offer {
	var images []reclaim.Image
	for _, e := range copies {
		own, shared := f.s.imageUse(&e)
		images = append(images, reclaim.Image{Own: own, Shared: shared, Delete: func() bool {
			deleted := f.discard(&e)
			if deleted {
				freed(own)
			}
			return deleted
		}})
	}
	return reclaim.FormerOffers(images)
}

// freeDisks deletes the former copies on each disk that is nearly full.
func (f formerCopies) freeDisks(context.Context) error {
	if !f.s.host.Disks.Several() {
		return nil
	}
	byDisk := map[string][]datadir.Entry{}
	for _, e := range f.s.Lifecycle.Removed() {
		if handle := f.s.handleOf(&e); e.IsFormerCopy() && f.s.host.Disks.Linked(handle) {
			name := f.s.host.Disks.Of(handle)
			byDisk[name] = append(byDisk[name], e)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byDisk)) {
		if !f.nearlyFull(name) {
			continue
		}
		for _, o := range f.offers(byDisk[name], func(int64) {}) { // do not report the freed bytes, because they are not on the journal's disk
			if f.nearlyFull(name) {
				o.Give()
			}
		}
	}
	return nil
}

func (f formerCopies) nearlyFull(disk string) bool {
	d, _ := f.s.host.Disks.Get(disk)
	return d.State == disks.OK && d.FreeBytes < 2*space.ImageReserve(d.TotalBytes)
}

// discard deletes a former copy, unless its volume may need it.
func (f formerCopies) discard(e *datadir.Entry) bool {
	ctx, cancel := context.WithTimeout(f.s.host.Running, formerCopyWait)
	defer cancel()
	now, _ := f.s.Directory.Metadata().Volume(e.UUID)
	if f.s.Lifecycle.DiscardFormerCopy(ctx, e.UUID) != nil {
		return false
	}
	f.s.host.Emit(client.StateChange{Volume: cmp.Or(now.Name, e.Name), Kind: client.EventEvicted, Text: "the former copy on this server is deleted early, to free space"})
	return true
}
