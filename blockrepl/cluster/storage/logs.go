package storage

import (
	"context"
	"path/filepath"
	"reflect"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/relocate"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the mover. Does: finds the copies whose logs are not in the store of their image's disk,
// and moves the logs of a running or removed volume. Goes to: package relocate.

// Logs returns where the logs of the running and removed volumes are, and where they belong.
// It returns nil for a server without disks, and waits for no disk.
func (s *Storage) Logs() (list []heal.Log) {
	if !s.host.Disks.Several() {
		return nil
	}
	names := map[string]string{}
	for _, d := range s.host.Disks.Known() {
		names[d.ID] = d.Name
	}
	names[""] = disks.Data
	draining, found := s.Draining(), s.host.Disks.Found()
	for _, im := range s.Images() {
		home, ok := s.homeOf(im.ID)
		if !ok || im.Disk == "" || names[home] == "" {
			continue
		}
		wanted := names[s.host.Stores.Wanted(im.Disk)]
		// The store may keep another log of the volume for a found image.
		taken := slices.ContainsFunc(found, func(f disks.Found) bool { return f.Disk == wanted && (f.Volume == im.ID || f.RecoveredAs == im.ID) })
		list = append(list, heal.Log{Image: im, On: names[home], To: relocate.LogTarget(im.Disk, names[home], wanted, taken, draining)})
	}
	return append(list, s.logsOfPinnedImages(names, draining)...)
}

// logsOfPinnedImages is Logs for the images at the operator's paths, whose Disk is "". It omits the logs that stay in the data
// directory. names maps the ids of the stores to their disks.
func (s *Storage) logsOfPinnedImages(names map[string]string, draining []string) (list []heal.Log) {
	add := func(im heal.Image, path string) {
		home, ok := s.homeOf(im.ID)
		on, wanted := names[home], names[s.host.Stores.Wanted(s.host.Disks.StoreFor(path))]
		if ok && on != "" && (on != disks.Data || wanted != disks.Data) {
			list = append(list, heal.Log{Image: im, On: on, To: relocate.LogTarget("", on, wanted, false, draining)})
		}
	}
	for _, v := range s.host.All() {
		if !v.InDataDir() && !v.State().Witness && !v.ID().IsZero() {
			add(heal.Image{ID: v.ID(), Name: v.Name(), Failed: v.Image == nil || v.ImageFailure() != nil}, v.Path())
		}
	}
	for _, e := range s.Lifecycle.Removed() {
		if path := e.Path(s.host.DataDir); filepath.Dir(path) != s.host.ImageDir() {
			add(s.keptImage(&e, ""), path)
		}
	}
	return list
}

// UseDisks applies the [[disk]] sections of a reloaded configuration. It refuses to drop a disk that has an image, or the log
// of an image on another disk.
func (s *Storage) UseDisks(list []disks.Config) error {
	for _, l := range s.Logs() {
		if l.On != l.Disk && l.On != disks.Data && !slices.ContainsFunc(list, func(c disks.Config) bool { return c.Name == l.On && c.Path != "" }) {
			return finding.Errorf("disk %q still holds the log of %s: keep its [[disk]] table until it is empty, and type: %v", l.On, l.Name, finding.Run("disk drain", s.host.ID.String()+"/"+l.On))
		}
	}
	err := s.host.Disks.Configure(list)
	for _, v := range s.host.All() {
		if s.host.Disks.Pins(v.Path()) {
			v.DescribeSoon()
		}
	}
	return err
}

// homeOf returns the id of the store that has a volume's log, or false if it has none yet.
func (s *Storage) homeOf(id record.VolumeID) (string, bool) {
	if v := s.host.ByID(id); v != nil && v.Image != nil {
		return v.Store().ID, !v.UUID().IsZero()
	}
	home, err := s.host.Stores.HomeOf(id)
	return home, err == nil && s.host.Had(id)
}

// LogBytes returns the size of a copy's log and old contents, or 0 if their disk does not answer.
func (s *Storage) LogBytes(l heal.Log) int64 {
	if v := s.host.ByID(l.ID); v != nil && v.SnapshotStore != nil {
		return v.Journal().Bytes() + v.SnapshotStore.Bytes()
	}
	var bytes int64
	if st := s.host.Stores.OnDisk(l.On); st == nil || st.Try(func() { bytes = storedBytes(st, l.ID) }) != nil {
		return 0
	}
	return bytes
}

func storedBytes(st *stores.Store, id record.VolumeID) (bytes int64) {
	for _, j := range st.Journals() {
		for _, id := range []record.VolumeID{id, datadir.SnapshotLogID(id), datadir.FetchedID(id)} {
			if has, _ := j.Has(id); !has {
				continue
			}
			if log, err := j.Log(id); err == nil {
				bytes += log.Bytes()
			}
		}
	}
	return bytes
}

// MoveLog moves the log, snapshots, checksums and record of changes of a running or removed volume to the store of a disk.
func (s *Storage) MoveLog(ctx context.Context, id record.VolumeID, disk string, p relocate.Progress) error {
	to, err := s.host.Stores.For(disk)
	if err != nil {
		return err
	}
	if v := s.host.ByID(id); v != nil {
		return v.MoveStorePaced(ctx, to, p)
	}
	before, err := s.resumeStopped(ctx, id)
	if err != nil || before.store == to {
		return err
	}
	return relocate.MoveStopped(ctx, relocate.Stores{Set: s.host.Stores, Volume: id, From: before.store, To: to}, p, func(step func() error) error {
		return s.Lifecycle.Locked(ctx, before.name, func() error {
			now, err := s.stoppedState(id)
			if err != nil {
				return err
			}
			if !now.equal(&before) {
				return relocate.ErrCanceled
			}
			return step()
		})
	})
}

// resumeStopped compares a removed volume's log with its anchor, as its start would, because the move replaces the anchor.
func (s *Storage) resumeStopped(ctx context.Context, id record.VolumeID) (st stoppedState, err error) {
	e, _ := s.Lifecycle.Entry(id)
	err = s.Lifecycle.Locked(ctx, e.Name, func() (err error) {
		if st, err = s.stoppedState(id); err != nil || st.store.IsData() {
			return err
		}
		anchor, err := s.host.Journal.Log(id)
		if err == nil {
			_, err = s.host.Stores.Resume(anchor)
		}
		if err == nil {
			st, err = s.stoppedState(id)
		}
		return err
	})
	return st, err
}

// stoppedState shows whether a removed volume has run in between.
type stoppedState struct {
	name  string
	store *stores.Store
	last  record.Pos
	meta  map[string][]byte
}

func (a *stoppedState) equal(b *stoppedState) bool {
	return a.name == b.name && a.store == b.store && a.last == b.last && reflect.DeepEqual(a.meta, b.meta)
}

func (s *Storage) stoppedState(id record.VolumeID) (st stoppedState, err error) {
	e, ok := s.Lifecycle.Entry(id)
	if !ok || !e.IsRemoved() || s.host.ByID(id) != nil {
		return st, relocate.ErrCanceled
	}
	if st.store, err = s.host.Stores.Of(id); err != nil {
		return st, err
	}
	log, err := st.store.Journal.Log(id)
	if err != nil {
		return st, err
	}
	st.name, st.last = e.Name, log.Last()
	st.meta, err = log.MetaAll()
	delete(st.meta, datadir.KeyTransit) // the move itself writes it
	return st, err
}
