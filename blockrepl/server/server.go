package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/logmerge"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/archiver"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/directory"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/follow"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/membership"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/travel"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/fair"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/link/scrub"
	"github.com/blockrepl/blockrepl/blockrepl/report/events"
	"github.com/blockrepl/blockrepl/blockrepl/report/usage"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/book"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/draft"
	"github.com/blockrepl/blockrepl/blockrepl/store/leftover"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Server is one daemon's part of the cluster: its volumes, and the links to the
// other servers.
//
//	NewServer   checks the options; touches nothing
//	Start       1 lock, identity, high-water marks   2 journal   3 disks, images, volumes
//	            4 volumes run   5 free space is watched   6 links
//	Stop        1 handover, while everything runs   2 clients are sent away
//	            3 images are applied and fsynced    4 links end   5 volumes end
//	            6 high-water marks, journal, lock
//
// A Server is started once. Stop may be called repeatedly, at any time and from any goroutine.
type Server struct {
	*relay.Relay // admin requests to and from peers

	opt        Options
	data       *datadir.Dir
	journal    *journal.Journal
	ring       *apply.Budget
	space      *space.Watch
	reclaim    *reclaim.Reclaimer
	log        *events.Log     // nil until data is open
	logMerger  logmerge.Merger // warnings of volumes
	full       fullDisks
	files      *fileWatch
	lifecycle  *lifecycle.Volumes
	directory  *directory.Directory
	clocks     *trust.Clocks
	trust      *trust.Guard
	healer     *heal.Healer
	follower   *follow.Follower
	meter      *usage.Meter
	book       *book.Book
	guard      *overcommit.Guard
	lvm        *lvm.Store
	disks      *disks.Set
	keeper     *disks.Keeper
	leftovers  *leftover.Keeper
	drafts     *draft.Drafts
	logs       atomic.Pointer[datadir.FoundLogs] // the journal's logs when the configuration was last read
	tables     atomic.Pointer[tables]
	set        atomic.Pointer[volumeSet] // changed by links.Exchange only
	links      *peer.Links
	membership *membership.Servers
	began      replica.Time // of Start
	// givingWay is a lock, held from before a volume gives up its name until its image is deleted.
	givingWay chan struct{}
	// resyncSlots limits concurrent resyncs.
	resyncSlots  resync.Turns
	travelTurns  travel.Turns
	scrubTurns   *scrub.Turns
	fair         *fair.Server
	archiveSlots *archiver.Slots
	rollback     atomic.Pointer[RollbackFunc] // nil until OnRollback
	onPartial    atomic.Pointer[PartialFunc]  // nil until OnPartial

	background  sync.WaitGroup // high-water marks, the space watcher and image reopening
	quit        context.CancelFunc
	running     context.Context    // for background work that may open or add volumes
	stopRunning context.CancelFunc // cancels it; nil before Start

	mu       sync.Mutex
	started  bool
	ended    bool          // closed for good
	stopped  chan struct{} // closed when Stop has done everything
	stopping atomic.Bool   // Stop was called
	stopErr  error
}

// NewServer checks the options. Nothing is opened before Start.
func NewServer(o Options) (*Server, error) {
	o.setDefaults()
	if err := o.Check(); err != nil {
		return nil, fmt.Errorf("configuration: %w", err)
	}
	s := &Server{opt: o, files: newFileWatch(), stopped: make(chan struct{}), givingWay: make(chan struct{}, 1), resyncSlots: resync.NewTurns(), scrubTurns: scrub.NewTurns()}
	s.Relay = relay.New(relay.Config{Self: o.ID, Links: func() *peer.Links { return s.links }, Clock: o.Clock, Wall: o.Wall, Admit: s.admitPeer})
	s.followClusterTime()
	s.lvm = lvm.New(o.Pool, o.imageDir(), o.Cluster, o.ID.String())
	s.fair = fair.NewServer(func() time.Duration { return time.Duration(o.Clock()) })
	s.archiveSlots = archiver.NewSlots()
	s.ring = apply.NewBudget(o.RingBytes, len(o.Volumes))
	return s, nil
}

// Start opens the data directory and the volumes, and connects to the peers. After an error nothing is left
// open and the Server is unusable.
func (s *Server) Start(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.started || s.ended {
		return errors.New("start server: it was started or stopped before")
	}
	s.started, s.began = true, s.opt.Clock()
	if err := s.start(ctx); err != nil {
		s.closeAll(false)
		s.ended = true
		return fmt.Errorf("start server %s: %w", s.opt.ID, err)
	}
	s.emitStart()
	s.opt.Logger.Info("server started", "server", s.opt.ID.String(), "cluster", s.opt.Cluster,
		"incarnation", s.data.Identity.Incarnation.String(), "volumes", len(s.all()), "version", s.opt.Version)
	return nil
}

func (s *Server) start(ctx context.Context) error {
	if err := s.openData(); err != nil {
		return err
	}
	if err := s.openDisks(); err != nil {
		return err
	}
	if err := s.openDirectory(); err != nil {
		return err
	}
	s.membership = s.newMembership()
	if err := s.openVolumes(); err != nil {
		return err
	}
	s.trust = s.newTrust()
	s.drafts = draft.New(draftServer{s}, s.opt.imageDir(), s.data.Sums)
	s.links = s.newLinks()
	s.healer = s.newHealer()
	s.follower = s.newFollower()
	s.meter = s.newMeter()
	s.guard = s.newGuard()
	run, cancel := context.WithCancel(context.Background())
	s.quit = cancel
	s.running, s.stopRunning = context.WithCancel(run)
	s.background.Go(func() { s.data.HighWater.Run(run) })
	s.background.Go(func() { s.space.Run(run) })
	for _, v := range s.all() {
		v.start()
	}
	if err := s.links.Start(ctx); err != nil {
		return err
	}
	s.directory.Start()
	s.Go(s.trust.Run)
	s.Go(s.clocks.Run)
	s.lifecycle.Start()
	s.Go(s.runDrafts)
	s.Go(s.keeper.Run)
	s.Go(formerCopies{s}.runOnDisks)
	s.Go(s.meter.Run)
	s.reclaim.Add(formerCopies{s})
	s.background.Go(func() { s.reclaim.Run(s.running) })
	s.background.Go(func() { s.healer.Run(s.running) })
	s.Go(s.follower.Run)
	s.Go(s.membership.Run)
	s.Go(s.membership.RunOlder)
	if !s.opt.Pool.IsZero() {
		s.Go(s.runActivation)
	}
	for _, v := range s.all() {
		if v.fault.retrying() {
			s.background.Go(func() { s.retryOpen(s.running, v, false) })
		}
	}
	return nil
}

// openData locks the data directory, checks its identity and opens the journal.
func (s *Server) openData() error {
	o := &s.opt
	var err error
	s.data, err = datadir.Open(&datadir.Options{Dir: o.DataDir, Journal: o.JournalDir, Cluster: o.Cluster, Server: o.ID, Files: o.Files, Logger: o.Logger, Wall: o.Wall,
		Draw: func() record.Incarnation { return record.Incarnation(draw16(o.Rand)) }})
	if err != nil {
		return err
	}
	s.log = events.Open(events.Options{Server: o.ID, Data: o.DataDir, Files: o.Files, Wall: o.Wall, Clock: o.Clock, Logger: o.Logger, OnEvent: o.OnEvent})
	s.journal, err = o.OpenJournal(journal.Options{Dir: o.recordsDir(), Logger: o.Logger})
	if err != nil {
		return fmt.Errorf("open journal: %w", err)
	}
	s.space = &space.Watch{Data: o.journalHome(), Volumes: len(o.Volumes), Journal: s.journal.Space, Free: s.freeAt, Logger: o.Logger}
	s.reclaim = reclaim.New(s.space.JournalDisk, s.journal.FreeUnused)
	return nil
}

// openVolumes opens each volume's log and image. One failure does not affect the other volumes, and images
// are retried. If every volume fails permanently, Start fails, so that the operator notices immediately.
func (s *Server) openVolumes() (err error) {
	if err := datadir.Salvage(s.journal, s.opt.Wall, s.opt.Logger); err != nil {
		return err
	}
	s.sweepSums()
	if err := s.openCatalog(); err != nil {
		return err
	}
	s.joinUnlisted()
	s.ring.Share(len(s.opt.Volumes))
	s.tables.Store(new(tables).set(s.opt.Volumes, s.opt.Unlisted))
	logs, err := s.findLogs(s.opt.Logger)
	if err != nil {
		return err
	}
	s.logs.Store(logs)
	var broken []error
	var list []*Volume
	for _, opt := range s.opt.Volumes {
		v, err := newVolume(s, opt)
		if err != nil && !v.fault.retrying() {
			broken = append(broken, err)
		}
		list = append(list, v)
		if s.disks.Several() { // the choice of the next disk must count it
			s.set.Store(newVolumeSet(list))
		}
	}
	s.set.Store(newVolumeSet(list))
	if len(broken) == len(list) {
		return errors.Join(broken...)
	}
	return nil
}

// Volume returns the local volume of that name, or nil.
func (s *Server) Volume(name string) *Volume { return s.volumesNow().byName[name] }

// Volumes returns all volumes in configuration order.
func (s *Server) Volumes() []*Volume { return slices.Clone(s.all()) }

// ID is the server's id, Cluster the name of its cluster, Version the program's.
func (s *Server) ID() record.ServerID { return s.opt.ID }
func (s *Server) Cluster() string     { return s.opt.Cluster }
func (s *Server) Version() string     { return s.opt.Version }

// Go runs f in a goroutine that Stop cancels and waits for. It returns false if the server is stopping.
func (s *Server) Go(f func(context.Context)) bool {
	if s.running.Err() != nil {
		return false
	}
	s.background.Go(func() { f(s.running) })
	return true
}

// Addresses returns where a peer may listen for other servers. The slice is read-only.
func (s *Server) Addresses(id record.ServerID) []string { return s.links.Addresses(id) }

// Linked returns the peers that have an open link.
func (s *Server) Linked() (ids []record.ServerID) {
	for _, l := range s.links.Up() {
		ids = append(ids, l.Peer())
	}
	return ids
}

// CheckReach returns an error if this server has no address for id, which therefore cannot become a member of
// a volume.
func (s *Server) CheckReach(id record.ServerID) error {
	switch {
	case s.links.Knows(id):
		return nil
	case s.opt.TLS == nil:
		return fmt.Errorf("server %s does not know server %s: add a [[server]] table for it on every server, and reload them", s.opt.ID, id)
	}
	return fmt.Errorf("server %s does not know server %s: type `blockrepl invite %s ADDRESS` where the CA is, or add a [[server]] table for it on every server, and reload them", s.opt.ID, id, id)
}

// Stop shuts down in the order documented on Server. With handover, a master first asks a live in-sync slave
// to take over. Client connections are closed without a reply. Stop returns within ten seconds unless the data
// directory or an image outside Options.Disks hangs; ctx can only shorten that. Later calls wait for the first.
func (s *Server) Stop(ctx context.Context, handover bool) error {
	if s.stopping.Swap(true) { // not a sync.Once: virtual time stands still while a goroutine waits for a mutex
		<-s.stopped
		return s.stopErr
	}
	defer close(s.stopped)
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.started || s.ended {
		s.ended = true
		return nil
	}
	s.stopOpening()
	s.opt.Logger.Info("server stops", "server", s.opt.ID.String(), "handover", handover)
	defer time.AfterFunc(handoverTimeout+drainTimeout, s.disks.Close).Stop() // releases the calls that hang
	s.drain(ctx, handover)
	s.stopErr = s.closeAll(ctx.Err() == nil)
	s.opt.Logger.Info("server stopped", "server", s.opt.ID.String())
	return s.stopErr
}

// Close stops without a handover or checkpoint, like a crash of the process.
func (s *Server) Close() error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return s.Stop(ctx, false)
}

// drain hands over and brings the images to a checkpoint.
func (s *Server) drain(ctx context.Context, handover bool) {
	if ctx.Err() != nil {
		return
	}
	var all sync.WaitGroup
	for _, v := range s.all() {
		all.Go(func() { v.handOver(ctx, handover) })
	}
	all.Wait()
	for _, v := range s.all() {
		v.clients.abortAll("the server stops")
	}
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	for _, v := range s.all() {
		all.Go(func() { v.drain(ctx) })
		all.Go(func() { v.keepImageAtStop(ctx) })
	}
	all.Wait()
}

// closeAll stops and closes everything. If graceful is set, it announces the shutdown to the peers.
func (s *Server) closeAll(graceful bool) error {
	var errs []error
	keep := func(what string, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", what, err))
		}
	}
	if s.links != nil {
		s.links.Stop(graceful)
	}
	for _, v := range s.all() {
		v.stop(s.quit != nil)
	}
	if s.quit != nil {
		s.quit()
		s.background.Wait()
	}
	if s.disks != nil {
		s.disks.Close()
	}
	if s.journal != nil {
		keep("close journal", s.journal.Close())
	}
	if s.log != nil {
		if graceful {
			s.emit(client.StateChange{Kind: client.EventStopped, Text: "the server stopped"})
		}
		s.log.Close()
	}
	s.logMerger.End()
	if s.data != nil {
		keep("close data directory", s.data.Close())
	}
	return errors.Join(errs...)
}
