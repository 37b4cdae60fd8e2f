package retained

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a timer. Does: deletes the oldest history and removed volumes of a project that is beyond its bound, on
// the disks of this server that are short. Goes to: packages snapshot and lifecycle.

const (
	// removedEvery is how often a removed volume is measured again. It grows when a clone stops sharing its blocks.
	removedEvery = time.Minute
	// stepsMax bounds the deletions for one project in one round.
	stepsMax = 64
	// patience is how long the job waits for a disk. It then does without that disk until the call returns.
	patience = 10 * time.Second
)

// Removals gives access to the removed volumes of a server. storage.Storage implements it.
type Removals interface {
	// RemovedBytes returns the disk space that a removed volume takes here.
	RemovedBytes(context.Context, *datadir.Entry) (int64, error)
	// DiskOfRemoved returns the state of the disk with a removed volume's image.
	DiskOfRemoved(*datadir.Entry) reclaim.Disk
	// DiscardRemoved deletes this server's copy of a removed volume, and reports why.
	DiscardRemoved(ctx context.Context, e *datadir.Entry, why string) error
	// PlaceOf names the disks on which the other calls for a removed volume may hang. It does not use those disks.
	PlaceOf(*datadir.Entry) string
}

// removedPart is what a removed volume adds to an account.
type removedPart struct {
	entry    datadir.Entry
	project  string
	place    string // from Removals.PlaceOf
	bytes    int64
	measured time.Time
}

// shedder is the job that deletes. Only it changes Keeper.removed.
type shedder struct {
	*Keeper
	removals Removals
	failed   map[string]error // by place: the deletions that have failed or hung in the present call of shed
}

func (s *shedder) shedAll(ctx context.Context) (err error) {
	s.measureRemoved(ctx)
	for _, p := range s.dir.Metadata().Projects() {
		s.failed = map[string]error{}
		err = cmp.Or(err, s.shed(ctx, p))
		for _, place := range slices.Sorted(maps.Keys(s.failed)) {
			err = cmp.Or(err, s.failed[place])
		}
	}
	return err
}

// measureRemoved lists the removed volumes of the projects. Former copies are left out, because no team has caused them.
func (s *shedder) measureRemoved(ctx context.Context) {
	known := map[record.VolumeID]removedPart{}
	for _, r := range s.removed {
		known[r.entry.UUID] = r
	}
	t := s.dir.Metadata()
	var list []removedPart
	for _, e := range s.host.Catalog.Removed() {
		listed, _ := t.Volume(e.UUID)
		p, found := t.ProjectOfVolume(e.UUID)
		if !found || !listed.IsRemoved() || listed.Pending || e.IsFormerCopy() {
			continue
		}
		r := known[e.UUID]
		if r.entry.Change != e.Change || time.Since(r.measured) >= removedEvery {
			s.measureOne(ctx, e, &r)
		}
		r.entry, r.project = e, p.ID
		list = append(list, r)
	}
	slices.SortStableFunc(list, func(a, b removedPart) int { return a.entry.Removed.Compare(b.entry.Removed) })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removed = list
	s.countRemovedLocked()
}

// measureOne updates r for the removed volume e. If the disk fails or hangs, the last figure stays.
func (s *shedder) measureOne(ctx context.Context, e datadir.Entry, r *removedPart) {
	r.place = s.removals.PlaceOf(&e)
	if bytes, err := disks.Look(&s.lookups, r.place, patience, func() (int64, error) { return s.removals.RemovedBytes(ctx, &e) }); err == nil {
		r.bytes, r.measured = bytes, time.Now()
	}
}

// accountToShed returns a project's account without the removed volumes in the failed places, so that no data on a
// sound disk is deleted in their stead.
func (s *shedder) accountToShed(project string) account {
	a := s.accountOf(project)
	for _, r := range s.removed {
		if r.project == project && s.failed[r.place] != nil {
			a.RemovedBytes -= r.bytes
		}
	}
	return a
}

// shed deletes until p is within its bound, or has nothing left on a disk that is short.
// Of history and removed volumes, the kind that takes more gives way.
func (s *shedder) shed(ctx context.Context, p directory.Project) error {
	for range stepsMax {
		a := s.accountToShed(p.ID)
		if !a.exceeds(a.Bytes()) || ctx.Err() != nil {
			return nil
		}
		if a.HistoryBytes <= a.RemovedBytes || !s.dropHistory(p.ID) {
			if done, err := s.discardOldest(ctx, p); err != nil || !done && !s.dropHistory(p.ID) {
				return err
			}
		}
		s.measureRemoved(ctx)
		s.measure()
	}
	return nil
}

// dropHistory shortens the largest history of a project that lies on a short disk, and reports whether there was one.
func (s *shedder) dropHistory(project string) bool {
	volumes := slices.Clone(s.host.All())
	s.mu.Lock()
	volumes = slices.DeleteFunc(volumes, func(v *volume.Volume) bool { return s.living[v].project != project || s.living[v].stale })
	slices.SortStableFunc(volumes, func(a, b *volume.Volume) int { return cmp.Compare(s.living[b].History, s.living[a].History) })
	s.mu.Unlock()
	return slices.ContainsFunc(volumes, func(v *volume.Volume) bool {
		if space := v.Store().Reclaim; !isShort(space.Disk(), 0) && !isShort(space.Log().Disk(), 0) {
			return false
		}
		dropped, err := disks.Look(&s.lookups, v.Store().ID, patience, func() (bool, error) { return v.SnapshotStore.DropHistory(), nil })
		return err == nil && dropped
	})
}

// oldestToGo returns the index of the oldest removed volume of p that may go, or -1.
func (s *shedder) oldestToGo(p directory.Project) int {
	return slices.IndexFunc(s.removed, func(r removedPart) bool {
		return r.project == p.ID && r.bytes > 0 && s.failed[r.place] == nil && isShort(s.removals.DiskOfRemoved(&r.entry), 0)
	})
}

// discardOldest deletes the oldest removed volume of p that may go. It reports whether the account has changed.
func (s *shedder) discardOldest(ctx context.Context, p directory.Project) (done bool, err error) {
	if s.oldestToGo(p) < 0 {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 4*s.host.PeerTimeout)
	defer cancel()
	// This server may have missed that any of the volumes was undeleted, or the bound raised.
	if err := s.dir.CatchUp(ctx, false); err != nil {
		return false, fmt.Errorf("project %s is beyond its bound, but its removed volumes stay: %w", p.Name, err)
	}
	s.measureRemoved(ctx)
	s.measure()
	now := s.accountToShed(p.ID)
	i := s.oldestToGo(p)
	if i < 0 || !now.exceeds(now.Bytes()) {
		return true, nil
	}
	s.discard(ctx, p, &now, s.removed[i])
	return true, nil
}

// discard deletes a removed volume, or notes that its place has failed.
func (s *shedder) discard(ctx context.Context, p directory.Project, a *account, r removedPart) {
	e := &r.entry
	why := fmt.Sprintf("its disk is short of space, and project %s retains more than %s", p.Name, units.Bytes(a.BoundBytes))
	_, err := disks.Look(&s.lookups, r.place, patience, func() (none struct{}, err error) {
		return none, s.removals.DiscardRemoved(ctx, e, why)
	})
	if err != nil {
		s.failed[r.place] = fmt.Errorf("delete %s of project %s: %w", e.Aside(e.Name), p.Name, err)
	}
}
