package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a server that is about to describe a volume for the first time. Does: names the volume in an object that
// readers find without a listing. Goes to: the catalog, from which a lagging listing would hide the volume.
//
// The object is never encrypted: clusters with different keys share it, and the store sees the UUIDs anyway.

// newVolumes lists the volumes that were first described on one day. It is stored below arrivals/.
type newVolumes struct {
	Version int               `json:"version"`
	Volumes []record.VolumeID `json:"volumes"` // oldest first
}

const (
	newVolumesVersion = 1
	// newVolumesPeriod is the period that one list of new volumes covers. If the store's listings lag by more than
	// that, readers may miss a volume.
	newVolumesPeriod = 24 * time.Hour
	// newVolumesMax bounds the volumes of one object. Beyond it the oldest are dropped.
	newVolumesMax   = 1 << 14
	newVolumesBytes = 1 << 20
)

func newVolumesName(at time.Time) string {
	return objstore.Join(objstore.NewVolumesDir, Hex16(uint64(at.Truncate(newVolumesPeriod).Unix())))
}

// loadNewVolumes reads a list of new volumes and the store's version tag for it. It returns the tag even if the object
// is damaged, so that the object can be replaced.
func loadNewVolumes(ctx context.Context, s objstore.Store, name string) (list []record.VolumeID, tag string, err error) {
	var day newVolumes
	b, tag, err := coldAsCorrupt{s}.Load(ctx, name, newVolumesBytes)
	if err == nil {
		err = openJSON(nil, kindNewVolumes, name, b, &day)
	}
	return day.Volumes, tag, err
}

// Announce adds volumes to the day's list of new volumes. It must precede their first description.
func Announce(ctx context.Context, s objstore.Store, now time.Time, volumes []record.VolumeID) error {
	name := newVolumesName(now)
	for range manifestTries {
		list, tag, err := loadNewVolumes(ctx, s, name)
		oversized := errors.Is(err, objstore.ErrCorrupt) && tag == "" // the object is too large to be read, so Swap cannot replace it
		if err != nil && !IsDamage(err) {
			return err
		}
		added := slices.DeleteFunc(slices.Clone(volumes), func(id record.VolumeID) bool { return slices.Contains(list, id) })
		if len(added) == 0 {
			return nil
		}
		list = append(list, added...)
		object, err := new(Archive).sealJSON(kindNewVolumes, name, newVolumes{newVolumesVersion, list[max(0, len(list)-newVolumesMax):]})
		switch {
		case err != nil:
		case oversized:
			err = s.Put(ctx, name, object, false)
		default:
			_, err = s.Swap(ctx, name, object, tag)
		}
		if !errors.Is(err, objstore.ErrExists) {
			return err
		}
	}
	return fmt.Errorf("store %s: other servers keep replacing it", name)
}

// UnlistedVolumes returns the UUIDs of the recently announced volumes that have a description, but are not in listed. It takes
// three reads, and one for each announced volume that listed lacks.
func UnlistedVolumes(ctx context.Context, s objstore.Store, now time.Time, listed map[string]bool) (hidden []string, _ error) {
	for _, days := range []time.Duration{-1, 0, 1} { // the writer's clock may be ahead
		list, _, err := loadNewVolumes(ctx, s, newVolumesName(now.Add(days*newVolumesPeriod)))
		if err != nil && !IsDamage(err) { // ignore a damaged list, because the listings show its volumes sooner or later
			return nil, err
		}
		for _, id := range list {
			if listed[id.String()] {
				continue
			}
			switch _, err := s.Get(ctx, objstore.Join(objstore.DescriptionsDir, id.String()), descriptionBytes+1024); {
			case errors.Is(err, objstore.ErrMissing): // the description is not stored yet, or was deleted
			case err == nil, IsDamage(err):
				hidden = append(hidden, id.String())
			default:
				return nil, err
			}
		}
	}
	return hidden, nil
}
