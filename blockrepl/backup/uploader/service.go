package uploader

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package destination, at the start and after each change. Does: holds the archive's settings, and gives each
// volume an Archiver for them. Goes to: archiver.go.

// Service holds the archive's settings, and the limits and jobs that all volumes of a server share.
type Service struct {
	options     atomic.Pointer[Options]
	metadata    func() *directory.Metadata // returns the cluster's directory of volumes and servers; set by Start
	needed      atomic.Pointer[NeededFunc] // returns the archived states that pruning must keep; set by OnPrune
	sends       chan struct{}              // semaphore; held while sending records or auditing
	teamSends   sync.Map                   // a semaphore like sends for each team; see acquire
	bases       chan struct{}              // semaphore; held while copying a base (full backup)
	cloneChecks chan struct{}              // semaphore; held while comparing a clone with its origin's backup

	announces        chan struct{} // lock; held while writing the archive's list of new volumes
	awaitingAnnounce sync.Map      // the record.VolumeID of each volume that waits to be added to the list of new volumes

	cluster                  Cluster   // gives access to the rest of the cluster; set by Start
	archivers                sync.Map  // record.VolumeID → *Archiver; added by Archiver.roleStep
	heartbeatJob, listingJob *jobs.Job // store the server's heartbeat, and list the descriptions; see heartbeat.go
	baseSlots                slotQueue // held while a round begins a base (full backup)
	demandSlots              slotQueue // held by a round that has begun a demanded audit

	writer *heartbeatWriter // guarded by mu; see currentWriter

	removalsJob   *jobs.Job // notes removed volumes in the archive; see removals.go
	notedRemovals atomic.Pointer[notedRemovals]
	heldRemovals  atomic.Pointer[[]client.HeldBackups] // see expire_removed.go

	toCount countRequests               // see count.go
	sums    atomic.Pointer[projectSums] // see pause.go

	mu sync.Mutex // guards writer
}

// NewService returns the Service of one server, with the settings o. A nil o means no archive.
func NewService(o *Options) *Service {
	s := &Service{sends: make(chan struct{}, sendersMax), bases: make(chan struct{}, 1), announces: make(chan struct{}, 1),
		cloneChecks: make(chan struct{}, cloneChecksMax)}
	s.Use(o)
	return s
}

// Use replaces the archive's settings; nil stops the archiving. The volumes adopt the new settings within a second or
// two.
func (s *Service) Use(o *Options) { s.options.Store(o) }

// Options returns the settings, or nil if the server has no archive.
func (s *Service) Options() *Options { return s.options.Load() }

// NeededFunc returns the archived states of a volume that other volumes still need.
type NeededFunc func(context.Context, *archive.Archive) ([]retention.Need, error)

// OnPrune sets the function that is asked before a volume's expired backups are deleted (rule H4).
func (s *Service) OnPrune(needed NeededFunc) { s.needed.Store(&needed) }

// announce adds a volume to the archive's list of new volumes. Volumes that call it concurrently share one write,
// because separate writes would keep overwriting each other.
func (s *Service) announce(ctx context.Context, store objstore.Store, id record.VolumeID, now time.Time) error {
	s.awaitingAnnounce.Store(id, nil)
	defer s.awaitingAnnounce.Delete(id)
	if err := clock.Take(ctx, s.announces); err != nil {
		return err
	}
	defer func() { <-s.announces }()
	var list []record.VolumeID
	for waiting := range s.awaitingAnnounce.Range {
		list = append(list, waiting.(record.VolumeID))
	}
	if !slices.Contains(list, id) { // an earlier call has announced this volume too
		return nil
	}
	if err := archive.Announce(ctx, store, now, list); err != nil {
		return err
	}
	for _, done := range list {
		s.awaitingAnnounce.Delete(done)
	}
	return nil
}

// Switch holds a volume's Archiver, and replaces it when the archive's settings change. Without settings it holds none.
type Switch struct {
	v       Volume
	host    Host
	now     atomic.Pointer[Archiver]
	options atomic.Pointer[Options] // the settings from which the current Archiver was made
	job     *jobs.Job               // replaces the Archiver when the settings have changed
	started bool                    // owned by Tick
}

// newSwitch returns the Switch of v, which must have an image. Its work begins with the first Tick.
func newSwitch(v Volume, host Host) *Switch {
	s := &Switch{v: v, host: host}
	s.replace()
	s.job = host.Jobs.Add(jobs.Kind{Name: "apply backup settings", Routine: true}, func(context.Context) error {
		if s.options.Load() == host.Service.Options() {
			return nil
		}
		if old := s.replace(); old != nil {
			old.close()
		}
		s.start()
		return nil
	})
	return s
}

// replace installs a new Archiver for the current settings, and returns the previous one. The new Archiver holds back
// the journal's trimming at once, but its jobs run only after start.
func (s *Switch) replace() (old *Archiver) {
	var next *Archiver
	o := s.host.Service.Options()
	if o != nil {
		next = newArchiver(s.v, s.host, o)
		next.wanted.Store(uint64(s.DeferredTrim()))
	}
	old = s.now.Swap(next)
	s.options.Store(o)
	return old
}

func (s *Switch) start() {
	if a := s.now.Load(); a != nil {
		a.jobs.Start()
	}
}

// Tick starts the archiver's jobs at its first call, and later wakes them if the settings have changed or many records
// wait. The volume calls it periodically. It does not block.
func (s *Switch) Tick() {
	if !s.started {
		s.started = true
		s.start()
	}
	if s.options.Load() != s.host.Service.Options() {
		s.job.Wake()
	} else if a := s.now.Load(); a != nil {
		a.tick()
	}
}

// Close stops the archiving, and abandons the base (full backup) in progress. Host.Jobs must have stopped.
func (s *Switch) Close() {
	if a := s.now.Load(); a != nil {
		a.close()
	}
}

// Status returns this server's view of the volume's archive. It returns nil if this server neither sends the volume nor
// is ready to take over the sending.
func (s *Switch) Status() *client.ArchiveStatus {
	switch o := s.host.Service.Options(); {
	case o == nil: // the former Archiver may exist until the next Tick
		return nil
	case o != s.options.Load(): // the settings have changed, and the next Tick applies them
		return &client.ArchiveStatus{Archive: o.Store.String(), Unseen: true}
	}
	if a := s.now.Load(); a != nil {
		return a.report()
	}
	return nil
}

// LimitTrim lowers the trim point upto so that unarchived records stay in the journal. It runs on the volume's loop.
func (s *Switch) LimitTrim(upto record.Seq) record.Seq {
	if a := s.now.Load(); a != nil {
		return a.limitTrim(upto)
	}
	return upto
}

// DeferredTrim returns the trim point that LimitTrim has not granted yet, or 0. The volume retries it
// periodically, because the archiver may be blocked on the store.
func (s *Switch) DeferredTrim() record.Seq {
	if a := s.now.Load(); a != nil {
		return record.Seq(a.wanted.Load())
	}
	return 0
}

// CancelTrim forgets the deferred trim point. The volume calls it when its journal is cut or reset, since the
// numbers then refer to different records.
func (s *Switch) CancelTrim() {
	if a := s.now.Load(); a != nil {
		a.wanted.Store(0)
	}
}

// Covers reports whether the named snapshot can be restored from the archive, as far as this server knows.
func (s *Switch) Covers(name string) bool {
	a := s.now.Load()
	return a != nil && slices.Contains(a.covered(), name)
}
