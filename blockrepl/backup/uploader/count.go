package uploader

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: uploads and deletions on this server. Does: counts the space that the backups of the projects' volumes
// take. Goes to: the cluster's directory, and from there to pause.go and the reports.

// recountEvery is how often the backups of a project beyond its bound are counted, in case another host has pruned them.
const recountEvery = time.Hour

// publishEvery is how long counts are gathered, because each change of the directory wakes many jobs on every server.
const publishEvery = 10 * time.Second

// countedDirs are the directories of a volume that grow with its data.
var countedDirs = []string{objstore.SegmentsDir, objstore.ChunksDir, objstore.BasesDir, objstore.IndexDir, objstore.SumsDir}

// countScope says which objects a count lists. A greater scope includes a lesser one, and zero means no count.
type countScope int

const (
	newSegments countScope = iota + 1
	allObjects
)

// countRequests has the volumes whose backups this server has changed. It is safe for concurrent use.
type countRequests struct {
	mu     sync.Mutex
	scopes map[record.VolumeID]countScope
}

func (r *countRequests) add(id record.VolumeID, scope countScope) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.scopes == nil {
		r.scopes = map[record.VolumeID]countScope{}
	}
	r.scopes[id] = max(r.scopes[id], scope)
}

func (r *countRequests) take() (scopes map[record.VolumeID]countScope) {
	r.mu.Lock()
	defer r.mu.Unlock()
	scopes, r.scopes = r.scopes, nil
	return scopes
}

// Recount has a volume's backups counted again within two minutes, if the volume belongs to a project.
func (s *Service) Recount(id record.VolumeID) { s.toCount.add(id, allObjects) }

// counter is the state of the job that counts. Only that job uses it.
type counter struct {
	*Service
	location string                         // the archive's
	since    time.Time                      // since when this server has used that archive
	waiting  map[record.VolumeID]countScope // requests wait for one step, because listings may lag
}

func (s *Service) addCountJob(runner *jobs.Runner) {
	runner.Add(jobs.Kind{Name: "count projects' backups", Routine: true, Every: listingLag, Retry: backoff.Between(listingLag, baseRetry),
		Warn: "the projects' use of the archive may be outdated"}, (&counter{Service: s}).step)
}

func (c *counter) step(ctx context.Context) (err error) {
	requested := c.waiting
	c.waiting = c.toCount.take()
	o := c.Options()
	t := c.metadata()
	if o == nil || len(t.Projects()) == 0 {
		return nil
	}
	if c.location != o.Store.String() {
		c.location = o.Store.String()
		c.since = c.cluster.Wall()
	}
	sums := t.Archived()
	var counts []directory.Entry
	published := time.Now()
	for _, v := range t.VolumesWhere(func(v *directory.Volume) bool { return v.State == directory.Living || v.IsRemoved() }) {
		p, found := t.ProjectOfVolume(v.ID)
		use := c.metadata().ArchiveUseOf(v.ID) // another server may have counted meanwhile
		scope := requested[v.ID]
		if !c.cluster.Door && c.isOutdated(use, sums[p.ID].IsExceeded(), c.cluster.Wall()) {
			scope = allObjects
		}
		if !found || scope == 0 || c.Options() != o {
			continue
		}
		if next, failed := c.count(ctx, &archive.Archive{Store: o.Store, Volume: v.ID}, use, scope); failed == nil {
			counts = append(counts, directory.EntryOf(next))
		} else {
			c.toCount.add(v.ID, scope)
			err = cmp.Or(err, fmt.Errorf("count the backups of volume %.8s: %w", v.ID, failed))
		}
		if time.Since(published) >= publishEvery {
			err = cmp.Or(err, c.cluster.Publish(counts...))
			counts = nil
			published = time.Now()
		}
	}
	return cmp.Or(err, c.cluster.Publish(counts...))
}

// isOutdated reports whether backups must be counted although this server has not changed them.
func (c *counter) isOutdated(use directory.ArchiveUse, beyondBound bool, now time.Time) bool {
	if use.Archive != c.location {
		return use.Listed.Before(c.since) // only once, or servers with different archives would take turns for ever
	}
	return beyondBound && use.Bytes > 0 && now.Sub(use.Listed).Abs() >= recountEvery
}

// count returns the count that follows use.
func (c *counter) count(ctx context.Context, a *archive.Archive, use directory.ArchiveUse, scope countScope) (directory.ArchiveUse, error) {
	now := c.cluster.Wall().UTC()
	use.Version = max(use.Version+1, uint64(max(0, now.UnixMicro())))
	dirs := []string{objstore.SegmentsDir}
	if scope == allObjects || use.Archive != c.location {
		dirs = countedDirs
		use = directory.ArchiveUse{Volume: a.Volume, Version: use.Version, Archive: c.location, Listed: now}
	}
	after := use.LastSegment
	for _, dir := range dirs {
		err := a.Store.List(ctx, a.Dir(dir), after, func(o objstore.Object) error {
			use.Bytes += o.Bytes
			if _, ok := archive.ParseSegment(o.Name); ok && dir == objstore.SegmentsDir {
				use.LastSegment = o.Name
			}
			return nil
		})
		if err != nil {
			return use, err
		}
	}
	return use, nil
}
