package storage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a restore. Does: reserves the store's disk for the restored snapshots, and finds the snapshots of other
// volumes that the restore may displace from it. Goes to: the reservation ledger, and the restore's report.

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

// Load is what a restore will write on each of its servers.
type Load struct {
	Volume       record.VolumeID `json:"volume,omitzero"` // zero if the volume does not exist yet
	DataBytes    int64           `json:"data_bytes"`      // to the image
	JournalBytes int64           `json:"journal_bytes"`   // to the disk of its old contents, beyond what is reserved there
}

// Endangered is a volume whose snapshots a server may delete for lack of space.
type Endangered struct {
	Volume   string          `json:"volume"`
	UUID     record.VolumeID `json:"uuid"`
	Snapshot string          `json:"snapshot"` // the first that would go
}

var endangeredRoute = relay.Route[Load, []Endangered]{Path: "/peer/storage/endangered"}

// endangeredWait bounds a call of endangeredRoute.
const endangeredWait = 2 * time.Second

// Endangers returns, by server, the volumes that a load may cost a named snapshot. It omits a server that does not answer,
// or runs release 0.5.0.
func (s *Storage) Endangers(ctx context.Context, servers []record.ServerID, load Load) map[record.ServerID][]Endangered {
	all := map[record.ServerID][]Endangered{}
	for _, a := range endangeredRoute.Within(endangeredWait).All(ctx, s.host.Relay, servers, load) {
		if len(a.Answer) > 0 {
			all[a.From] = a.Answer
		}
	}
	return all
}

func (s *Storage) serveEndangered(_ context.Context, load Load) (list []Endangered, _ error) {
	forecast := s.host.Reservations.Forecast(load.Volume)
	c := reservation.SpaceRequest{Insist: true}
	c.Bytes = load.DataBytes
	var into *stores.Store
	if v := s.host.ByID(load.Volume); v != nil && !load.Volume.IsZero() {
		c.On = v.Copy().Disk
		into = v.Store()
	}
	image, _ := forecast.Take(c) // without a disk, the image takes no store's space
	into = cmp.Or(into, s.host.Stores.Serving(image.Name))
	if into != nil {
		old := reservation.SpaceRequest{On: into.SnapshotDisk()}
		old.Bytes = load.JournalBytes
		_, _ = forecast.Take(old) // fails only if the disk has just been removed
	}
	scarce := map[*stores.Store]bool{}
	for _, st := range s.host.Stores.All() {
		d, coming := st.Reclaim.Disk(), forecast.Coming(st.SnapshotDisk())
		scarce[st] = (st == into || coming > 0) && d.Free-coming < d.Scarce()
	}
	for _, v := range s.host.All() {
		if v.UUID() == load.Volume || v.SnapshotStore == nil || !scarce[v.Store()] {
			continue
		}
		own := v.SnapshotStore.Snapshots()
		oldest := slices.IndexFunc(own, func(b snapshot.Snapshot) bool { return !b.Automatic() })
		if oldest >= 0 && !own[oldest].Held() { // a held snapshot protects the later ones too
			list = append(list, Endangered{v.Name(), v.UUID(), own[oldest].Name})
		}
	}
	return list, nil
}
