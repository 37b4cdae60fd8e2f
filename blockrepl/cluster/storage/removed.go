package storage

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the job that holds projects to their bounds. Does: measures removed volumes. Goes to: package lifecycle,
// which deletes one.

// RemovedBytes returns the disk space of a removed volume: its image, its records and its snapshots. Shared blocks count
// half, or not at all while a running relative may be the one that shares them.
func (s *Storage) RemovedBytes(ctx context.Context, e *datadir.Entry) (bytes int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, formerCopyWait)
	defer cancel()
	err = s.Lifecycle.Locked(ctx, e.Name, func() error {
		if now, _ := s.Lifecycle.Entry(e.UUID); now.State != datadir.EntryRemoved {
			return nil
		}
		own, shared := s.imageUse(e)
		if shared > 0 && len(s.relativesOf(e.UUID)) == 0 {
			own += shared / 2
		}
		bytes = own + s.logBytes(e.UUID)
		return nil
	})
	return bytes, err
}

// logBytes returns the size of a stopped volume's logs. One that cannot be read counts as empty.
func (s *Storage) logBytes(id record.VolumeID) (bytes int64) {
	for _, id := range []record.VolumeID{id, datadir.SnapshotLogID(id), datadir.FetchedID(id)} {
		if log, err := s.host.Journal.Log(id); err == nil {
			bytes += log.Bytes()
		}
	}
	return bytes
}

// IsOnFullDisk reports whether a removed volume lies on a disk that is about to cost snapshots, or to stop writes.
func (s *Storage) IsOnFullDisk(e *datadir.Entry) bool {
	if handle := s.handleOf(e); s.host.Disks.Linked(handle) {
		return formerCopies{s}.nearlyFull(s.host.Disks.Of(handle))
	}
	d := s.host.Reclaim.Disk()
	return d.Free < d.Scarce()+d.Reserve
}

// DiscardRemoved is lifecycle.Volumes.DiscardEarly.
func (s *Storage) DiscardRemoved(ctx context.Context, e *datadir.Entry) error {
	return s.Lifecycle.DiscardEarly(ctx, e)
}
