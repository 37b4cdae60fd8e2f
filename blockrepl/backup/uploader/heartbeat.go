package uploader

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volumes' jobs, which confirm that this server still archives them. Does: makes the periodic requests
// that all volumes of a server share: it stores the server's heartbeat, which lists the live volumes, and it lists the
// descriptions. Goes to: package archive.

const (
	// confirmedFor is how long the server's heartbeat keeps listing a volume after the volume's job last confirmed it.
	// So a volume whose job hangs drops out.
	confirmedFor = 5 * describeEvery / 2
	// gatherMax is the longest time that a volume's change waits for changes of other volumes, so that one heartbeat
	// announces them all.
	gatherMax = time.Second
	// listEvery is the interval between two listings of the archive's descriptions. It is multiplied by the number of
	// pages, each with listPage descriptions.
	listEvery = 50 * time.Second
	listPage  = 1000
)

// heartbeatState is one volume's state for the server's heartbeat, which tells readers of the archive that the volume is
// alive.
type heartbeatState struct {
	confirmed atomic.Pointer[confirmation] // nil unless the description is stored and this server's copy is in sync
	// The volume's entry in the last heartbeat; nil if that heartbeat did not list the volume.
	announced atomic.Pointer[archive.HeartbeatEntry]
	listed    inventory.Stamp // the description's stamp in the last listing; owned by the job listDescriptions
}

type confirmation struct {
	volume    record.VolumeID
	epoch     record.Epoch
	suspended bool
	time      time.Time
}

// confirm notes that the server's heartbeat may list the volume as alive. If c is nil, the heartbeat must not list it.
func (a *Archiver) confirm(c *confirmation) {
	a.heartbeatState.confirmed.Store(c)
	a.announceChange()
}

// heartbeatEntry returns what the server's heartbeat should say about the volume, or false if the heartbeat must not
// list the volume. It does not block.
func (a *Archiver) heartbeatEntry() (archive.HeartbeatEntry, bool) {
	c := a.heartbeatState.confirmed.Load()
	if c == nil || time.Since(c.time) > confirmedFor {
		return archive.HeartbeatEntry{}, false
	}
	var n archive.HeartbeatEntry
	switch heard, stored := a.role.heard.Load(), a.stored.Load(); {
	case a.isSender() && stored != nil:
		n = a.up.HeartbeatEntry(stored)
	case heard != nil && heard.Digest != 0:
		n = archive.HeartbeatEntry{Stored: heard.Timeline.To.Seq, Digest: heard.Digest}
	default: // the archive may not describe the volume yet
		return n, false
	}
	n.Volume = c.volume
	n.Epoch = c.epoch
	n.Number = a.v.State().Committed
	n.Suspended = c.suspended
	return n, true
}

// announceChange asks for an early heartbeat if the last heartbeat's entry for this volume is outdated.
func (a *Archiver) announceChange() {
	n, vouches := a.heartbeatEntry()
	last := a.heartbeatState.announced.Load()
	if last != nil {
		n.Segments = last.Segments // new log segments alone are no reason for an early heartbeat
	}
	if vouches != (last != nil) || vouches && n != *last {
		a.host.Service.heartbeatJob.WakeIn(min(gatherMax, a.o.Every/10))
	}
}

// announcedNumber returns the last record number that standbys can learn from heartbeats, without listing the store.
// The activation of a standby therefore reaches at least this record.
func (a *Archiver) announcedNumber() record.Seq {
	if last := a.heartbeatState.announced.Load(); last != nil {
		return last.Number
	}
	return 0
}

// heartbeatWriter stores the server's heartbeats under one version of the settings.
type heartbeatWriter struct {
	*archive.HeartbeatWriter
	options *Options
}

// currentWriter returns the writer for the present settings, or nil if the server has no archive.
func (s *Service) currentWriter() *heartbeatWriter {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.Options()
	if o == nil {
		return nil
	}
	if s.writer == nil || s.writer.options != o {
		s.writer = &heartbeatWriter{HeartbeatWriter: archive.NewHeartbeatWriter(o.Store, o.Key, s.cluster.Incarnation), options: o}
	}
	return s.writer
}

// addSharedJobs adds the two jobs that serve all volumes: one stores the server's heartbeat, and one lists the
// descriptions.
func (s *Service) addSharedJobs(runner *jobs.Runner) {
	s.heartbeatJob = runner.Add(jobs.Kind{Name: "store the heartbeat in the archive", Routine: true, Every: archive.HeartbeatEvery, Gap: archive.HeartbeatGap,
		Retry: backoff.Between(archive.HeartbeatGap, describeRetry), Warn: "the heartbeat is not stored in the archive, so a standby site cannot tell whether this server's backups are current"}, func(ctx context.Context) error {
		if w := s.currentWriter(); w != nil {
			return s.beat(ctx, w)
		}
		return nil
	})
	s.listingJob = runner.Add(jobs.Kind{Name: "check the descriptions in the archive", Routine: true, Every: listEvery,
		Retry: backoff.Between(describeEvery, describeRetry)}, s.listDescriptions)
}

// archiversUsing returns the archivers that were made from the settings o and have been in sync at least once.
func (s *Service) archiversUsing(o *Options) (list []*Archiver) {
	for _, a := range s.archivers.Range {
		if a := a.(*Archiver); a.from == o {
			list = append(list, a)
		}
	}
	return list
}

func (s *Service) beat(ctx context.Context, w *heartbeatWriter) error {
	var live []archive.HeartbeatEntry
	said := map[*Archiver]*archive.HeartbeatEntry{}
	for _, a := range s.archiversUsing(w.options) {
		said[a] = nil
		if n, vouches := a.heartbeatEntry(); vouches {
			live = append(live, n)
			said[a] = &n
		}
	}
	if err := w.Put(ctx, s.cluster.Wall().UTC(), live); err != nil {
		return err
	}
	for a, n := range said {
		a.heartbeatState.announced.Store(n)
	}
	return nil
}

// heartbeatFailure returns why the last heartbeat was not stored, or "".
func (s *Service) heartbeatFailure() string {
	if err := s.heartbeatJob.State().Err; err != nil {
		return "the heartbeat is not stored: " + err.Error()
	}
	return ""
}

// Refusal returns the store's answer if the store denies this server permission to write its heartbeat, or else nil.
func (s *Service) Refusal() error {
	if err := s.heartbeatJob.State().Err; objstore.IsRefusal(err) {
		return err
	}
	return nil
}

// listDescriptions lists the descriptions in the archive, and tells each volume that this server sends whose description is missing or has
// changed to read it again. That repairs a description that the store has lost, or that a delayed write has replaced.
func (s *Service) listDescriptions(ctx context.Context) error {
	o := s.Options()
	var confirmed []*Archiver
	for _, a := range s.archiversUsing(o) {
		if a.isSender() && a.heartbeatState.confirmed.Load() != nil {
			confirmed = append(confirmed, a)
		}
	}
	if len(confirmed) == 0 {
		return nil
	}
	stamps, err := inventory.DescriptionStamps(ctx, o.Store)
	if err != nil {
		return err
	}
	for _, a := range confirmed {
		if stamp, listed := stamps[a.v.UUID().String()]; !listed || stamp != a.heartbeatState.listed {
			a.heartbeatState.listed = stamp
			a.rereadDescription.Store(true)
			a.describer.Wake()
		}
	}
	if pages := 1 + len(stamps)/listPage; pages > 1 {
		s.listingJob.Pause(time.Duration(pages) * listEvery)
	}
	return nil
}
