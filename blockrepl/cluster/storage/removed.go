package storage

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the job that holds projects to their bounds, and package reclaim. Does: measures removed volumes. Goes to:
// package lifecycle, which deletes one.

// RemovedBytes returns the disk space of a removed volume: its image, its records and its snapshots. Shared blocks count
// half, or not at all while a running relative may be the one that shares them.
func (s *Storage) RemovedBytes(ctx context.Context, e *datadir.Entry) (bytes int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, formerCopyWait)
	defer cancel()
	err = s.Lifecycle.Locked(ctx, e.Name, func() error {
		if now, _ := s.Lifecycle.Entry(e.UUID); now.State != datadir.EntryRemoved {
			return nil
		}
		records, old := logBytes(s.storeOf(e), e.UUID)
		bytes = s.chargedImageBytes(e) + records + old
		return nil
	})
	return bytes, err
}

func (s *Storage) chargedImageBytes(e *datadir.Entry) int64 {
	own, shared := s.imageUse(e)
	if shared > 0 && !slices.ContainsFunc(s.relativesOf(e.UUID), func(v *volume.Volume) bool { return v.ID() != e.UUID }) {
		own += shared / 2
	}
	return own
}

// storeOf returns the store with a stopped volume's logs, or nil if that is not open.
func (s *Storage) storeOf(e *datadir.Entry) *stores.Store {
	home, err := s.host.Stores.HomeOf(e.UUID)
	if err != nil {
		return nil
	}
	return s.host.Stores.IfOpen(home)
}

// logBytes returns the sizes of a stopped volume's records and old contents. A log that cannot be read counts as empty.
// st may be nil. The caller holds the lock on the volume's name.
func logBytes(st *stores.Store, id record.VolumeID) (records, old int64) {
	if st == nil {
		return 0, 0
	}
	size := func(j *journal.Journal, id record.VolumeID) int64 {
		if log, err := j.Log(id); err == nil {
			return log.Bytes()
		}
		return 0
	}
	return size(st.Journal, id), size(st.Snapshots, datadir.SnapshotLogID(id)) + size(st.Snapshots, datadir.FetchedID(id))
}

// DiscardRemoved deletes this server's copy of a removed volume, and emits an event that gives why as the reason.
func (s *Storage) DiscardRemoved(ctx context.Context, e *datadir.Entry, why string) error {
	if err := s.Lifecycle.DiscardCopyEarly(ctx, e); err != nil {
		return err
	}
	s.host.Emit(client.StateChange{Volume: e.Name, Kind: client.EventEvicted, Warn: true,
		Text: fmt.Sprintf("server %s has deleted its copy of the removed volume %s early, because %s", s.host.ID, e.Aside(e.Name), why)})
	return nil
}

// DiskOfRemoved returns the state of the disk with a removed volume's image. It waits for no disk that hangs.
func (s *Storage) DiskOfRemoved(e *datadir.Entry) reclaim.Disk {
	for _, st := range s.host.Stores.All() {
		if s.imageIsBeside(e, st) {
			return st.Reclaim.Disk()
		}
	}
	d, _ := s.host.Disks.Get(s.host.DiskOf(s.handleOf(e)))
	return reclaim.Disk{Free: d.FreeBytes, Total: d.TotalBytes, Need: space.ImageReserve(d.TotalBytes), Stale: d.State != disks.OK || d.TotalBytes == 0}
}

// PlaceOf names the store and the disk of a removed volume. It reads only the data directory.
func (s *Storage) PlaceOf(e *datadir.Entry) string {
	home, _ := s.host.Stores.HomeOf(e.UUID) // after an error, the image alone names the place
	handle := s.handleOf(e)
	place := filepath.Dir(handle)
	if place == s.host.ImageDir() && s.host.Disks.Linked(handle) {
		place = s.host.Disks.Of(handle)
	}
	return fmt.Sprintf("%s (store %q)", place, home)
}

// discardTimeouts bounds the deletion of a removed volume's copy, in peer timeouts.
const discardTimeouts = 4

// removedVolumes offers the removed volumes that take space beside the old contents in a store. It implements
// reclaim.Source.
type removedVolumes struct {
	s  *Storage
	in *stores.Store
}

func (r removedVolumes) Offers() []reclaim.Offer {
	var images []reclaim.Image
	for _, e := range r.s.Lifecycle.Removed() {
		if e.IsFormerCopy() {
			continue
		}
		if own, shared := r.use(&e); own+shared > 0 {
			images = append(images, reclaim.Image{Own: own, Shared: shared, Delete: func() bool { return r.discard(&e, own) }})
		}
	}
	return reclaim.ImageOffers(reclaim.Removed, images)
}

// use is like Storage.imageUse, for all parts of a volume that lie on the store's disk.
func (r removedVolumes) use(e *datadir.Entry) (own, shared int64) {
	if r.s.imageIsBeside(e, r.in) {
		own, shared = r.s.imageUse(e)
	}
	if r.s.storeOf(e) != r.in {
		return own, shared
	}
	ctx, cancel := context.WithTimeout(r.s.host.Running, formerCopyWait)
	defer cancel()
	_ = r.s.Lifecycle.Locked(ctx, e.Name, func() error { // without the lock, only the image counts
		if now, _ := r.s.Lifecycle.Entry(e.UUID); now.State == datadir.EntryRemoved {
			records, old := logBytes(r.in, e.UUID)
			own += old
			if r.in.Journal == r.in.Snapshots {
				own += records
			}
		}
		return nil
	})
	return own, shared
}

func (r removedVolumes) discard(e *datadir.Entry, bytes int64) bool {
	h := r.s.host
	ctx, cancel := context.WithTimeout(h.Running, discardTimeouts*h.PeerTimeout)
	defer cancel()
	if err := r.s.DiscardRemoved(ctx, e, r.in.SnapshotHome+" is nearly full"); err != nil {
		h.Logger.Warn("a removed volume cannot be deleted to free space", "volume", e.Aside(e.Name), "err", err)
		return false
	}
	r.in.Reclaim.Freed(bytes)
	return true
}
