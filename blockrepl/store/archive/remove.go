package archive

import (
	"context"
	"errors"
)

// Comes from: the command backup remove. Does: deletes all objects of one volume. Goes to: the store.

// removalOrder has the bases first, so that an interrupted removal leaves no base that lacks its chunks.
var removalOrder = []string{basesDir, finishedRangesDir, indexDir, segmentsDir, chunksDir, damagedDir, volumeHeartbeatsDir, retainedDir, pinsDir}

// Usage counts the objects of a volume, without its manifest, description and locks.
type Usage struct {
	Objects int
	Bytes   int64
}

// Usage returns what Remove would delete.
func (a *Archive) Usage(ctx context.Context) (Usage, error) {
	return a.eachObject(ctx, func(string) error { return nil })
}

// Remove deletes the volume's backups for good, under the lock of server. No server may be sending the volume. The
// manifest and the description go last, so that a repeated call still finds the volume by its name.
func (a *Archive) Remove(ctx context.Context, server string) (u Usage, err error) {
	l, err := a.Lock(ctx, server)
	if err != nil {
		return u, err
	}
	defer func() { err = errors.Join(err, l.Release(context.WithoutCancel(ctx))) }()
	u, err = a.eachObject(ctx, func(name string) error {
		if err := l.Renew(ctx); err != nil {
			return err
		}
		return deleteBackup(ctx, a.Store, name)
	})
	if err != nil {
		return u, err
	}
	all, err := successions(ctx, a.Store)
	var last []string
	for _, x := range all {
		if x.successor == a.Volume { // delete only its note as a successor; the notes of its own successors stay, in case its cluster returns
			last = append(last, x.name)
		}
	}
	for _, name := range append(last, a.manifestName(), a.descriptionName()) {
		if err == nil {
			err = deleteBackup(ctx, a.Store, name)
		}
	}
	return u, err
}

// eachObject calls visit for each object in removalOrder, and counts those for which it succeeds.
func (a *Archive) eachObject(ctx context.Context, visit func(name string) error) (u Usage, err error) {
	for _, dir := range removalOrder {
		var list []Object // list first, because a store need not list correctly while objects are deleted
		err := a.Store.List(ctx, a.dir(dir), "", func(o Object) error {
			list = append(list, o)
			return nil
		})
		if err != nil {
			return u, err
		}
		for _, o := range list {
			if err := visit(join(a.dir(dir), o.Name)); err != nil {
				return u, err
			}
			u.Objects++
			u.Bytes += o.Bytes
		}
	}
	return u, nil
}
