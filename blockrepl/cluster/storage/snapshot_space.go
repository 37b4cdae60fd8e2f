package storage

import (
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
)

// Comes from: a restore. Does: reserves the store's disk for the restored snapshots. Goes to: the reservation ledger.

// snapshotsRequest asks for the space of the old contents that a volume's snapshots will keep.
func (s *Storage) snapshotsRequest(p *overcommit.Promise) (c reservation.SpaceRequest, needsDisk bool) {
	v := s.host.ByID(p.Volume)
	if v == nil || v.SnapshotStore == nil {
		return c, false
	}
	c.On = v.Store().SnapshotDisk()
	c.Bytes = p.SnapshotBytes
	c.Arrived = func() (bytes int64) {
		for _, b := range v.SnapshotStore.Snapshots() {
			bytes += v.SnapshotStore.BytesOf(b)
		}
		return bytes
	}
	spare := v.SnapshotStore.FreeSpace() + c.Arrived() - c.Bytes
	c.Accept = func(g reservation.Grant) error {
		if lack := g.ComingBytes - spare; lack > 0 && !p.Unchecked {
			return fmt.Errorf("%s of server %s lacks %s for the volume's snapshots; free some space there, or restore the volume without snapshots", snapshotDiskOf(v.Store()), s.host.ID, units.Bytes(lack))
		}
		return nil
	}
	return c, true
}

// snapshotDiskOf names the disk of a store's old contents in a message.
func snapshotDiskOf(st *stores.Store) string {
	if st.IsData() {
		return "the journal's disk"
	}
	return "disk " + st.Disk
}
