package archive

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the servers of release 0.4.0, and later ones while standbys of 0.4.0 may follow them. Does: stores a sign
// of life for a single volume, below pulses/. Goes to: standbys. The servers' heartbeats (heartbeat.go) have taken its
// place.

// VolumeHeartbeat says that the volume existed at Time, and that Number was its last committed record.
type VolumeHeartbeat struct {
	Time   time.Time  `json:"time"` // by the server's clock
	Number record.Seq `json:"number"`
	Server string     `json:"server"`
	// Until is when the server will stop storing volume heartbeats. Release 0.4.0 leaves it out.
	Until time.Time `json:"until,omitzero"`
}

const (
	// VolumeHeartbeatEvery is the interval between the heartbeats of an idle volume. After a new record, a heartbeat
	// follows within seconds.
	VolumeHeartbeatEvery = time.Minute
	// VolumeHeartbeatPeriod is how long volume heartbeats replace each other under one name. Some stores allow only
	// 10,000 versions of an object.
	VolumeHeartbeatPeriod = 12 * time.Hour
	volumeHeartbeatBytes  = 1024
)

func volumeHeartbeatName(at time.Time) string {
	return Hex16(uint64(at.Truncate(VolumeHeartbeatPeriod).Unix()))
}

// PutVolumeHeartbeat stores p. previous is the time of this server's last heartbeat for the volume, or zero. When the
// object's name changes, it deletes the older objects except the preceding one, which a lagging listing may still name.
func (a *Archive) PutVolumeHeartbeat(ctx context.Context, p VolumeHeartbeat, previous time.Time) error {
	keep := []string{volumeHeartbeatName(p.Time), volumeHeartbeatName(p.Time.Add(-VolumeHeartbeatPeriod))}
	name := objstore.Join(a.Dir(objstore.VolumeHeartbeatsDir), keep[0])
	object, err := a.sealJSON(kindVolumeHeartbeat, name, p)
	if err == nil {
		err = a.Store.Put(ctx, name, object, false)
	}
	if err != nil || volumeHeartbeatName(previous) == keep[0] {
		return err
	}
	old, err := ListParsed(ctx, a, objstore.VolumeHeartbeatsDir, func(name string) (string, bool) { return name, !slices.Contains(keep, name) })
	return errors.Join(err, objstore.DeleteLeftovers(ctx, a.Store, a.Dir(objstore.VolumeHeartbeatsDir), old...))
}

// VolumeHeartbeat reads the volume's own last heartbeat, with one listing and one read. It returns ErrMissing if there
// is none.
func (a *Archive) VolumeHeartbeat(ctx context.Context) (p VolumeHeartbeat, err error) {
	var last objstore.Object
	err = a.Store.List(ctx, a.Dir(objstore.VolumeHeartbeatsDir), "", func(o objstore.Object) error {
		if !o.Time.Before(last.Time) { // choose by the store's time, because a wrong clock may have chosen the name
			last = o
		}
		return nil
	})
	if err != nil {
		return p, err
	}
	if now := time.Now(); last.Name < volumeHeartbeatName(now) { // the listing may lag
		if p, err = a.VolumeHeartbeatAt(ctx, now); !errors.Is(err, objstore.ErrMissing) || last.Name == "" {
			return p, err
		}
	}
	return a.readVolumeHeartbeat(ctx, last.Name)
}

// VolumeHeartbeatAt is like VolumeHeartbeat, but needs no listing. It finds only a volume heartbeat from the same half
// of the day as now.
func (a *Archive) VolumeHeartbeatAt(ctx context.Context, now time.Time) (VolumeHeartbeat, error) {
	return a.readVolumeHeartbeat(ctx, volumeHeartbeatName(now))
}

func (a *Archive) readVolumeHeartbeat(ctx context.Context, name string) (p VolumeHeartbeat, err error) {
	name = objstore.Join(a.Dir(objstore.VolumeHeartbeatsDir), name)
	b, err := a.Store.Get(ctx, name, volumeHeartbeatBytes)
	if err != nil {
		return p, err
	}
	err = openJSON(a.Key, kindVolumeHeartbeat, name, b, &p)
	return p, err
}

// LastVolumeHeartbeat returns the time of the volume's last heartbeat, or zero if none can be read.
func (a *Archive) LastVolumeHeartbeat(ctx context.Context) (time.Time, error) {
	p, err := a.VolumeHeartbeat(ctx)
	if IsDamage(ColdAsLost(err)) { // a heartbeat in cold storage is old, and so counts as none
		return time.Time{}, nil
	}
	return p.Time, err
}
