// Package storage decides what lies on the disks of one server: whether a new image fits, where the draft of a clone
// goes, when a former copy or an old image may be deleted, and whether a drained disk can be pulled. Most of that
// depends on the cluster's directory or on the other members, which the packages in store/ do not know. It feeds them
// the facts and carries out their verdicts.
package storage

import (
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/directory"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/report/usage"
	"github.com/blockrepl/blockrepl/blockrepl/store/book"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/draft"
	"github.com/blockrepl/blockrepl/blockrepl/store/leftover"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Storage manages the disks of one server. It is safe for concurrent use.
type Storage struct {
	// The server sets these as it starts. It opens its volumes after Lifecycle, but before Healer.
	Directory *directory.Directory
	Lifecycle *lifecycle.Volumes
	Healer    *heal.Healer

	Leftovers *leftover.Keeper // of the unused images

	host      *volume.Host
	fleet     heal.Settings // as configured; they apply until Healer is set
	drafts    *draft.Drafts
	meter     *usage.Meter
	guard     *overcommit.Guard
	onPartial atomic.Pointer[PartialFunc] // nil until OnPartial
}

// Open opens the disks, and sets the fields Disks, Book and Keeper of h.
func Open(h *volume.Host, files disks.Host, list []disks.Config, fleet heal.Settings) (s *Storage, err error) {
	s = &Storage{host: h, fleet: fleet}
	h.Disks, err = disks.Open(disks.Options{
		Cluster: h.Cluster, Server: h.ID.String(), DataDir: h.DataDir, Pool: h.Pool, LVM: h.LVM, Host: files, PeerTimeout: h.PeerTimeout,
		Rand: h.Rand, Logger: h.Logger, Changed: s.emitDiskChange, NameOf: s.nameOfImage, HoldsDeleted: h.HoldsDeleted,
	}, list)
	if err != nil {
		return nil, err
	}
	h.Book = book.New(bookServer{s}, h.Monotonic)
	h.Keeper = disks.NewKeeper(h.Disks, h.Book, diskServer{s})
	s.Leftovers = leftover.NewKeeper(leftoverHost{s}, h.PeerTimeout, h.Logger)
	s.drafts = draft.New(draftServer{s}, h.ImageDir(), h.Data.Sums)
	s.guard = &overcommit.Guard{ID: h.ID, Server: guardServer{s}, Relay: h.Relay, Book: h.Book, Timeout: 2 * h.PeerTimeout}
	s.meter = usage.New(usage.Options{Server: usageServer{s}, Data: h.DataDir, JournalDir: h.JournalHome(), Files: h.Files, Logger: h.Logger, Clock: h.Monotonic})
	offerRoute.Serve(h.Relay, s.takeOffer)
	staysRoute.Serve(h.Relay, s.serveStays)
	s.guard.Serve()
	return s, nil
}

// Start starts the background work, which ends with the Host.
func (s *Storage) Start() {
	h := s.host
	h.Go(s.runDrafts)
	h.Go(h.Keeper.Run)
	h.Go(formerCopies{s}.runOnDisks)
	h.Go(s.meter.Run)
	h.Reclaim.Add(formerCopies{s})
	h.Go(h.Reclaim.Run)
	if !h.Pool.IsZero() {
		h.Go(s.runActivation)
	}
}
