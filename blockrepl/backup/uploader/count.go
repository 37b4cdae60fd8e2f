package uploader

import (
	"cmp"
	"context"
	"fmt"
	"slices"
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

// countScope says which objects a count covers. A greater scope includes a lesser one, and zero means no count.
type countScope int

const (
	newSegments countScope = iota + 1
	allObjects
)

// sentSegmentsMax bounds the uploads that a request remembers. A listing finds the earlier ones.
const sentSegmentsMax = 1024

// sentSegment is a log segment that this server has uploaded.
type sentSegment struct {
	archive.LogSegment
	bytes int64
}

// countRequest says how this server has changed one volume's backups.
type countRequest struct {
	scope countScope
	sent  []sentSegment // oldest first
}

// countRequests has the volumes whose backups this server has changed. It is safe for concurrent use.
type countRequests struct {
	mu       sync.Mutex
	byVolume map[record.VolumeID]countRequest
}

func (r *countRequests) add(id record.VolumeID, scope countScope, sent ...sentSegment) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byVolume == nil {
		r.byVolume = map[record.VolumeID]countRequest{}
	}
	q := r.byVolume[id]
	if len(q.sent)+len(sent) > sentSegmentsMax {
		q.sent = nil
	}
	r.byVolume[id] = countRequest{max(q.scope, scope), append(q.sent, sent...)}
}

func (r *countRequests) take() (byVolume map[record.VolumeID]countRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	byVolume, r.byVolume = r.byVolume, nil
	return byVolume
}

// Recount has a volume's backups counted again within two minutes, if the volume belongs to a project.
func (s *Service) Recount(id record.VolumeID) { s.toCount.add(id, allObjects) }

// counter is the state of the job that counts. Only that job uses it.
type counter struct {
	*Service
	location string                           // the archive's
	since    time.Time                        // since when this server has used that archive
	waiting  map[record.VolumeID]countRequest // requests wait for one step, because listings may lag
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
		scope := requested[v.ID].scope
		if !c.cluster.Door && c.isOutdated(use, sums[p.ID].IsExceeded(), c.cluster.Wall()) {
			scope = allObjects
		}
		if !found || scope == 0 || c.Options() != o {
			continue
		}
		sent := slices.Concat(requested[v.ID].sent, c.waiting[v.ID].sent)
		if next, failed := c.count(ctx, &archive.Archive{Store: o.Store, Volume: v.ID}, use, scope, sent); failed == nil {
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

// count returns the count that follows use. It lists the store only if adding this server's uploads is not enough.
func (c *counter) count(ctx context.Context, a *archive.Archive, use directory.ArchiveUse, scope countScope, sent []sentSegment) (directory.ArchiveUse, error) {
	now := c.cluster.Wall().UTC()
	use.Version = max(use.Version+1, uint64(max(0, now.UnixMicro())))
	dirs := []string{objstore.SegmentsDir}
	if scope == allObjects || use.Archive != c.location {
		dirs = countedDirs
		use = directory.ArchiveUse{Volume: a.Volume, Version: use.Version, Archive: c.location, Listed: now}
	} else if sum, ok := addSent(use, sent); ok {
		return sum, nil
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

// addSent adds the segments that use does not include yet. It returns false unless they continue the counted ones, as
// after a restart or another server's uploads.
func addSent(use directory.ArchiveUse, sent []sentSegment) (directory.ArchiveUse, bool) {
	for _, s := range sent {
		name := s.ObjectName()
		if name <= use.LastSegment {
			continue
		}
		if last, ok := archive.ParseSegment(use.LastSegment); !ok || last.To != s.From {
			return use, false
		}
		use.Bytes += s.bytes
		use.LastSegment = name
	}
	return use, len(sent) > 0
}
