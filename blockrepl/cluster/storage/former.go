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
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
)

// Comes from: package reclaim, and disks that are nearly full. Does: offers the former copies of volumes for deletion.
// Goes to: package lifecycle, which deletes one unless its volume may need it.

// formerCopyWait bounds the check and the deletion of one former copy.
const formerCopyWait = 2 * time.Second

// formerCopies offers to delete the copies of volumes of which this server is no longer a member, to free space. It
// implements reclaim.Source.
type formerCopies struct {
	s  *Storage
	in *stores.Store
}

func (f formerCopies) Offers() []reclaim.Offer {
	return f.s.formerOffers(slices.DeleteFunc(f.s.Lifecycle.Removed(), func(e datadir.Entry) bool {
		return !e.IsFormerCopy() || !f.s.imageIsBeside(&e, f.in)
	}), f.in.Reclaim.Freed)
}

// imageIsBeside reports whether an image takes the same space as the old contents in a store.
func (s *Storage) imageIsBeside(e *datadir.Entry, st *stores.Store) bool {
	handle := s.handleOf(e)
	if s.host.Disks.Linked(handle) || !st.IsData() {
		return s.host.Disks.Of(handle) == st.Disk
	}
	_, thin := lvm.Linked(handle)
	return !thin && isBeside(s.host.ImageDir(), st)
}

// isBeside reports whether dir, a part of the data directory, shares its file system with the old contents in a store.
func isBeside(dir string, st *stores.Store) bool {
	on, err := space.Below(dir)
	return err == nil && on.ID == st.Space.Snapshots.FileSystem
}

// formerOffers returns the offers for former copies on one disk. freed receives the bytes of each that is deleted.
func (s *Storage) formerOffers(copies []datadir.Entry, freed func(bytes int64)) []reclaim.Offer {
	var images []reclaim.Image
	for _, e := range copies {
		own, shared := s.imageUse(&e)
		images = append(images, reclaim.Image{Own: own, Shared: shared, Delete: func() bool {
			deleted := s.discardFormer(&e)
			if deleted {
				freed(own)
			}
			return deleted
		}})
	}
	return reclaim.ImageOffers(reclaim.Former, images)
}

// freeImageDisks deletes the former copies on each disk that is nearly full and has no store, such as a thin pool.
func (s *Storage) freeImageDisks() {
	if !s.host.Disks.Several() {
		return
	}
	byDisk := map[string][]datadir.Entry{}
	for _, e := range s.Lifecycle.Removed() {
		if handle := s.handleOf(&e); e.IsFormerCopy() && s.host.Disks.Linked(handle) {
			name := s.host.Disks.Of(handle)
			byDisk[name] = append(byDisk[name], e)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byDisk)) {
		if s.host.Stores.OnDisk(name) != nil || !s.nearlyFull(name) {
			continue
		}
		for _, o := range s.formerOffers(byDisk[name], func(int64) {}) {
			if s.nearlyFull(name) {
				o.Give()
			}
		}
	}
}

func (s *Storage) nearlyFull(disk string) bool {
	d, _ := s.host.Disks.Get(disk)
	return d.State == disks.OK && d.FreeBytes < 2*space.ImageReserve(d.TotalBytes)
}

// discardFormer deletes a former copy, unless its volume may need it.
func (s *Storage) discardFormer(e *datadir.Entry) bool {
	ctx, cancel := context.WithTimeout(s.host.Running, formerCopyWait)
	defer cancel()
	now, _ := s.Directory.Metadata().Volume(e.UUID)
	if s.Lifecycle.DiscardFormerCopy(ctx, e.UUID) != nil {
		return false
	}
	s.host.Emit(client.StateChange{Volume: cmp.Or(now.Name, e.Name), Kind: client.EventEvicted, Text: "the former copy on this server is deleted early, to free space"})
	return true
}
