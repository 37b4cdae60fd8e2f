package archiver

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volumes' jobs, which confirm that this server still archives them. Does: the periodic requests that
// the volumes of a server share: it stores the heartbeat, and lists the descriptions. Goes to: package archive.

const (
	// confirmedFor is how long the heartbeat vouches for a volume whose job has not confirmed it again, because it hangs.
	confirmedFor = 5 * describeEvery / 2
	// gatherMax is the longest wait for the changes of other volumes, so that they share a heartbeat.
	gatherMax = time.Second
	// listEvery separates two listings of the descriptions, for each listPage of them.
	listEvery = 50 * time.Second
	listPage  = 1000
)

// vouching is a volume's part in the heartbeat.
type vouching struct {
	confirmed atomic.Pointer[confirmation]           // nil unless the description is stored, and the copy is in sync
	announced atomic.Pointer[archive.HeartbeatEntry] // in the last heartbeat; nil if that does not vouch for the volume
	listed    archive.Stamp                          // of the description; owned by the job that lists them
}

type confirmation struct {
	volume    record.VolumeID
	epoch     record.Epoch
	suspended bool
	time      time.Time
}

// confirm notes that the heartbeat may vouch for the volume, or with nil that it must not.
func (a *Archiver) confirm(c *confirmation) {
	a.vouching.confirmed.Store(c)
	if c != nil {
		a.host.Service.archivers.Store(c.volume, a)
	}
	a.announceChange()
}

// heartbeatEntry returns what the heartbeat should say about the volume, or false if it must not vouch for it. It does not block.
func (a *Archiver) heartbeatEntry() (archive.HeartbeatEntry, bool) {
	c := a.vouching.confirmed.Load()
	stored := a.stored.Load()
	if c == nil || stored == nil || time.Since(c.time) > confirmedFor {
		return archive.HeartbeatEntry{}, false
	}
	n := a.up.HeartbeatEntry(stored)
	n.Volume = c.volume
	n.Epoch = c.epoch
	n.Number = a.v.State().Committed
	n.Suspended = c.suspended
	return n, true
}

// announceChange asks for a heartbeat if the last one is outdated.
func (a *Archiver) announceChange() {
	n, vouches := a.heartbeatEntry()
	last := a.vouching.announced.Load()
	if last != nil {
		n.Segments = last.Segments // they can wait for the next heartbeat
	}
	if vouches != (last != nil) || vouches && n != *last {
		a.host.Service.beater.WakeIn(min(gatherMax, a.o.Every/10))
	}
}

// announcedNumber returns the number that standbys can know of without a listing, and that an activation therefore reaches.
func (a *Archiver) announcedNumber() record.Seq {
	last := a.vouching.announced.Load()
	if a.host.Service.isHeartbeatRefused() {
		return record.Seq(a.pulsed.Load())
	}
	if last == nil {
		return 0
	}
	if a.host.Service.ServesOldStandbys() {
		return min(last.Number, record.Seq(a.pulsed.Load()))
	}
	return last.Number
}

// addSharedJobs adds the two jobs of this file.
func (s *Service) addSharedJobs(runner *jobs.Runner) {
	var writer *archive.HeartbeatWriter
	var options *Options // of writer
	s.beater = runner.Add(jobs.Kind{Name: "store the heartbeat in the archive", Routine: true, Every: archive.HeartbeatEvery, Gap: archive.HeartbeatGap,
		Retry: backoff.Between(archive.HeartbeatGap, describeRetry), Warn: "the heartbeat is not stored in the archive"}, func(ctx context.Context) error {
		o := s.Options()
		if o == nil {
			return nil
		}
		if o != options {
			writer = archive.NewHeartbeatWriter(o.Store, o.Key, s.cluster.Incarnation)
			options = o
		}
		return s.beat(ctx, writer, o)
	})
	s.lister = runner.Add(jobs.Kind{Name: "check the descriptions in the archive", Routine: true, Every: listEvery,
		Retry: backoff.Between(describeEvery, describeRetry)}, s.listDescriptions)
}

// using returns the archivers that use the settings o, and have confirmed their volumes at some time.
func (s *Service) using(o *Options) (list []*Archiver) {
	for _, a := range s.archivers.Range {
		if a := a.(*Archiver); a.from == o {
			list = append(list, a)
		}
	}
	return list
}

func (s *Service) beat(ctx context.Context, w *archive.HeartbeatWriter, o *Options) error {
	var live []archive.HeartbeatEntry
	said := map[*Archiver]*archive.HeartbeatEntry{}
	for _, a := range s.using(o) {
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
		a.vouching.announced.Store(n)
	}
	return nil
}

// heartbeatFailure returns why the last heartbeat was not stored, or "".
func (s *Service) heartbeatFailure() string {
	if err := s.beater.State().Err; err != nil {
		return "the heartbeat is not stored: " + err.Error()
	}
	return ""
}

// isHeartbeatRefused reports whether the store forbids the heartbeat, as a policy written for release 0.4.0 may.
func (s *Service) isHeartbeatRefused() bool { return archive.IsRefusal(s.beater.State().Err) }

// listDescriptions has each description read again that is missing or has changed. That repairs one which the store has
// lost, or which a delayed write has replaced.
func (s *Service) listDescriptions(ctx context.Context) error {
	o := s.Options()
	var confirmed []*Archiver
	for _, a := range s.using(o) {
		if a.vouching.confirmed.Load() != nil {
			confirmed = append(confirmed, a)
		}
	}
	if len(confirmed) == 0 {
		return nil
	}
	stamps, err := archive.DescriptionStamps(ctx, o.Store)
	if err != nil {
		return err
	}
	for _, a := range confirmed {
		if stamp, listed := stamps[a.v.UUID().String()]; !listed || stamp != a.vouching.listed {
			a.vouching.listed = stamp
			a.doubted.Store(true)
			a.describer.Wake()
		}
	}
	if pages := 1 + len(stamps)/listPage; pages > 1 {
		s.lister.Pause(time.Duration(pages) * listEvery)
	}
	return nil
}
