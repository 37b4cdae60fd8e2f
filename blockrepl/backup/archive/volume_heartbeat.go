package archive

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Comes from: the directory pulses/ of a volume, where releases up to 0.6.0 have stored a sign of life for that volume
// alone. Does: reads the last one, because an archive of 0.4.0 has no other. Goes to: package inventory.

// LastVolumeHeartbeat returns the time of the volume's own last heartbeat, or zero if none can be read.
func (a *Archive) LastVolumeHeartbeat(ctx context.Context) (time.Time, error) {
	var last objstore.Object
	err := a.Store.List(ctx, a.Dir(objstore.VolumeHeartbeatsDir), "", func(o objstore.Object) error {
		if !o.Time.Before(last.Time) { // choose by the store's time, because a wrong clock may have chosen the name
			last = o
		}
		return nil
	})
	if err != nil || last.Name == "" {
		return time.Time{}, err
	}
	var beat struct {
		Time time.Time `json:"time"` // by the server's clock
	}
	name := objstore.Join(a.Dir(objstore.VolumeHeartbeatsDir), last.Name)
	b, err := a.Store.Get(ctx, name, noteBytes)
	if err == nil {
		err = openJSON(a.Key, kindHeartbeat, name, b, &beat)
	}
	if IsDamage(ColdAsLost(err)) { // a heartbeat in cold storage is old, and so counts as none
		return time.Time{}, nil
	}
	return beat.Time, err
}
