// Package storage decides what lies on the disks of one server: whether a new image fits, where the staging image of a
// clone goes, when a former copy or an old image may be deleted, and whether a drained disk can be removed. Most of
// that depends on the cluster's directory or on the other members, which the packages in store/ do not know. This
// package gives them the facts and carries out their verdicts.
package storage

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/report/usage"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/leftover"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/blockrepl/store/staging"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// activateEvery is the interval at which a server checks that its thin pool is active.
	activateEvery = 10 * time.Second
	// idleTimeouts is the interval at which a server with one disk looks at its unused images, in peer timeouts.
	idleTimeouts = 5
	// sweepTimeouts is the interval at which unused logs are deleted from the disks, in peer timeouts.
	sweepTimeouts = 15
)

// Storage manages the disks of one server. It is safe for concurrent use.
type Storage struct {
	// The server sets these fields during its start. It opens its volumes after it has set Lifecycle, but before it
	// sets Healer.
	Directory *dirsync.Directory
	Lifecycle *lifecycle.Volumes
	Healer    *heal.Healer
	// ImageInSection returns the image path in the [[volume]] section that has one of these names, or "".
	ImageInSection func(names ...string) string

	Leftovers *leftover.Manager // looks after the images that no volume uses

	host          *volume.Host
	files         disks.Host
	fleet         heal.Settings // the configured tags and overcommit limit, used until Healer is set
	stagingImages *staging.Images
	meter         *usage.Meter
	guard         *overcommit.Guard
	onPartial     atomic.Pointer[PartialFunc] // nil until OnPartial
	// givingWay is a lock. GiveWay holds it from before an unfinished volume gives up its name until that volume's
	// image is deleted.
	givingWay chan struct{}
	spared    sync.Map // by the handle of each vetted found image: true if no resync may overwrite it
	overruled sync.Map // by the handle of a found image: the id of the volume whose master has denied descending from it
	sharings  sharings
	described map[keptState]bool // the kept images whose descriptions are current; only describeKept uses it
}

// Open opens the disks, and sets the fields Disks, Reservations and Rescuer of h.
func Open(h *volume.Host, files disks.Host, list []disks.Config, fleet heal.Settings) (s *Storage, err error) {
	s = &Storage{host: h, files: files, givingWay: make(chan struct{}, 1), fleet: fleet}
	s.sharings.of = map[record.VolumeID]sharing{}
	h.Disks, err = disks.Open(disks.Options{
		Cluster: h.Cluster, Server: h.ID.String(), DataDir: h.DataDir, Pool: h.Pool, LVM: h.LVM, Host: files, Mounts: disks.HostMounts, PeerTimeout: h.PeerTimeout,
		Incarnation: h.Data.Identity.Incarnation, Wall: h.Wall, HeadStart: s.vettedHeadStart, JournalDir: h.RecordsDir(), IOTimeout: h.IOTimeout,
		Rand: h.Rand, Logger: h.Logger, Changed: s.emitDiskChange, NameOf: s.nameOfImage, HoldsDeleted: h.HoldsDeleted, Stores: h.Stores,
		DrawOnReserve: h.Data.DrawOnReserve,
	}, list)
	if err != nil {
		return nil, err
	}
	h.Stores.UseDisks(h.Disks)
	h.Reservations = reservation.New(ledgerServer{s}, h.Monotonic)
	h.Reservations.CopyOf = ledgerServer{s}.copyByID
	h.Rescuer = disks.NewRescuer(h.Disks, h.Reservations, h.Jobs, s.copies)
	s.Leftovers = leftover.NewManager(leftoverHost{s}, h.PeerTimeout, h.Logger)
	s.stagingImages = staging.New(stagingServer{s}, h.ImageDir(), stagingServer{s}.sumsOf, h.Pacer.NewGate(pacer.Restore))
	s.guard = &overcommit.Guard{ID: h.ID, Server: guardServer{s}, Relay: h.Relay, Reservations: h.Reservations, Timeout: 2 * h.PeerTimeout}
	s.meter = usage.New(usage.Options{Server: usageServer{s}, Jobs: h.Jobs, Data: h.DataDir, JournalDir: h.JournalHome(), Files: h.Files, Logger: h.Logger, Clock: h.Monotonic})
	lineageRoute.Serve(h.Relay, s.serveLineage)
	offerRoute.Serve(h.Relay, s.takeOffer)
	staysRoute.Serve(h.Relay, s.serveStays)
	s.guard.Serve()
	return s, nil
}

// Start adds the background jobs that clean up images and free disk space.
func (s *Storage) Start() {
	h := s.host
	h.Jobs.Go(func(context.Context) { s.warnOfStagingImage(s.stagingImages.Tidy()) })
	h.Jobs.Add(jobs.Kind{Name: "sweep clones", Routine: true, Every: stagingSweepEvery}, s.sweepStagingImages)
	s.meter.FollowGrowth()
	s.watchStores()
	var leftovers *jobs.Job
	leftovers = h.Jobs.Add(jobs.Kind{Name: "tend unused images", Routine: true, Every: h.PeerTimeout}, func(ctx context.Context) error {
		s.Leftovers.Round(ctx)
		if !h.Disks.Several() { // run less often with one disk: only a server with several has old images, which need prompt attention
			leftovers.Pause(idleTimeouts * h.PeerTimeout)
		}
		return nil
	})
	kept := h.Jobs.Add(jobs.Kind{Name: "describe kept images", Routine: true, Every: idleTimeouts * h.PeerTimeout, Gap: h.PeerTimeout / 10}, s.describeKept)
	s.Directory.Watch(kept.Wake)
	h.Stores.UseDirectory(func(id record.VolumeID) bool {
		listed, _ := s.Directory.Metadata().Volume(id)
		return listed.State == directory.Gone && !listed.Pending
	})
	h.Jobs.Add(jobs.Kind{Name: "delete logs", Routine: true, Every: sweepTimeouts * h.PeerTimeout}, func(ctx context.Context) error {
		h.Stores.Sweep()
		_ = s.closeDrainedStores(ctx, s.Draining()) // the next run tries again
		return nil
	})
	s.startReclaiming()
	if !h.Pool.IsZero() { // keep the thin pool active even without volumes, because placement cannot measure an inactive pool
		h.Jobs.Add(jobs.Kind{Name: "activate pool", Routine: true, Every: activateEvery,
			Warn: "the thin pool cannot be used, so this server takes no new copies; it tries again by itself"}, func(context.Context) error { return h.LVM.Activate() }).Wake()
	}
}

// Close deletes the staging images. The jobs must have stopped.
func (s *Storage) Close() { s.warnOfStagingImage(s.stagingImages.Close()) }
