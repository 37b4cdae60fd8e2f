package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/destination"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/creation"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/follow"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/membership"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/report/events"
	"github.com/blockrepl/blockrepl/blockrepl/share/arbiter"
	"github.com/blockrepl/blockrepl/blockrepl/share/provision"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/blockrepl/team/audit"
	"github.com/blockrepl/blockrepl/blockrepl/team/tenancy"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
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
//
// It has these goroutines, and Stop ends them all:
//
//	volumes    see volume.Volume
//	links      one accepts, and one for each peer dials; each link has a reader, a writer and a watch (package peer)
//	calls      one for each call of a peer that is being served (package relay)
//	event log  writes the events to disk (package events)
//	disks      two for each [[disk]] (package disks), and one for its store (package stores)
//	jobs       one for each step that is running (package jobs); all other background work is a job, and Jobs lists it
type Server struct {
	*relay.Relay      // calls and forwarded requests, to and from peers
	*creation.Creator // nil before Start

	opt        Options
	host       *volume.Host
	storage    *storage.Storage
	directory  *dirsync.Directory
	uploader   *uploader.Service
	archiving  *destination.Service
	membership *membership.Servers
	lifecycle  *lifecycle.Volumes
	projects   *tenancy.Service
	shares     *provision.Service
	clocks     *trust.Clocks
	trust      *trust.Guard
	healer     *heal.Healer
	follower   *follow.Follower
	gateways   *arbiter.Service
	audit      *audit.Trail
	actors     events.Actors
	sections   atomic.Pointer[sections]

	mu       sync.Mutex
	started  bool
	ended    bool          // set by Stop or a failed Start; the server cannot start again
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
	s := &Server{opt: o, stopped: make(chan struct{})}
	s.Relay = relay.New(relay.Config{Self: o.ID, Links: func() *peer.Links { return s.host.Links }, Clock: o.Clock, Wall: o.Wall, Admit: s.admitPeer,
		Serving: s.ActFor})
	s.serveRoutes()
	runner := jobs.New(o.Logger)
	s.followClusterTime(runner)
	s.host = volume.NewHost(volume.Config{
		Cluster: o.Cluster, ID: o.ID, DataDir: o.DataDir, JournalDir: o.JournalDir, WriteTwice: o.WriteTwice, Door: o.Door, Pool: o.Pool,
		PeerTimeout: o.PeerTimeout, IOTimeout: o.IOTimeout, Logger: o.Logger, Jobs: runner,
		Clock: o.Clock, Wall: s.clocks.Now, Rand: o.Rand, Files: o.Files, OpenFile: o.OpenImage, AfterStep: o.AfterStep, QuiescentSweeps: o.QuiescentSweeps,
		TinyVolumes: o.TinyVolumes,
	}, s.Relay)
	s.host.Pacer.Cap(o.CopyRate)
	s.uploader = uploader.NewService(o.Archive)
	s.host.NewTailer = s.uploader.NewTailer
	s.host.Ring = apply.NewBudget(o.RingBytes)
	s.host.Sections = func() []datadir.Volume { return named(s.sections.Load().all()) }
	s.host.JudgeSection = func(o *volume.Options) (outside, await []record.ServerID) {
		return s.outside(o), s.membership.JudgeSection(o.Name).Await
	}
	s.host.Group = func(name string) []directory.Volume { return s.directory.Metadata().Group(name) }
	s.host.FetchLimit = func() int { return s.healer.MovesPerServer() }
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
	s.host.Began = s.opt.Clock()
	s.started = true
	if err := s.start(ctx); err != nil {
		s.closeAll(false)
		s.ended = true
		return fmt.Errorf("start server %s: %w", s.opt.ID, err)
	}
	s.emitStart()
	s.opt.Logger.Info("server started", "server", s.opt.ID.String(), "cluster", s.opt.Cluster,
		"incarnation", s.host.Data.Identity.Incarnation.String(), "volumes", len(s.host.All()), "version", s.opt.Version)
	return nil
}

func (s *Server) start(ctx context.Context) (err error) {
	if err := s.openData(); err != nil {
		return err
	}
	s.storage, err = storage.Open(s.host, s.opt.DiskHost, s.opt.Disks, s.opt.Fleet)
	if err != nil {
		return err
	}
	if err := s.openDirectory(); err != nil {
		return err
	}
	s.openAudit()
	s.storage.Directory = s.directory
	s.storage.ImageInSection = s.imageInSection
	s.projects = tenancy.New(s.host, s.directory, func() { s.membership.Reconsider() })
	s.host.Quotas = s.projects
	s.gateways = arbiter.New(s.host, s.directory)
	s.shares = provision.New(s.host, s.directory, s.gateways)
	s.projects.LockLeaving = s.shares.LockLeaving
	s.membership = s.newMembership()
	s.membership.Follow(s.host.Jobs)
	if err := s.openVolumes(); err != nil {
		return err
	}
	s.trust = trust.New(trust.Options{Clocks: s.clocks, Incarnation: s.host.Data.Identity.Incarnation, Directory: s.directory, Logger: s.opt.Logger, PeerTimeout: s.opt.PeerTimeout,
		FirstUse: s.recordFirstUse})
	s.host.Links = s.newLinks()
	s.healer = heal.New(heal.Options{Host: s.host, Servers: s.membership, Storage: s.storage, Lifecycle: s.lifecycle}, s.opt.Fleet)
	s.storage.Healer = s.healer
	s.follower = follow.New(s.host, s.healer)
	s.Creator = &creation.Creator{Host: s.host, Lifecycle: s.lifecycle, Healer: s.healer, Storage: s.storage}
	if err := s.host.Start(ctx); err != nil {
		return err
	}
	s.audit.Start()
	s.lifecycle.Start()
	s.storage.Start()
	s.projects.Retained.Start(s.storage)
	s.createPlaced()
	s.host.Jobs.Start()
	return nil
}

// openData locks the data directory, checks its identity and opens the journal.
func (s *Server) openData() error {
	o := &s.opt
	var err error
	s.host.Data, err = datadir.Open(&datadir.Options{Dir: o.DataDir, Journal: o.JournalDir, Cluster: o.Cluster, Server: o.ID, Files: o.Files, Logger: o.Logger, Wall: o.Wall,
		Draw: func() record.Incarnation { return record.Incarnation(volume.NewID(o.Rand)) }})
	if err != nil {
		return err
	}
	s.host.Events = events.Open(events.Options{Server: o.ID, Data: o.DataDir, Files: s.host.Data.Own, Wall: o.Wall, Clock: o.Clock, Logger: o.Logger, OnEvent: o.OnEvent,
		Attribute: s.attribute, TeamOf: s.teamOf})
	s.host.Stores, err = stores.Open(stores.Options{Data: s.host.Data, DataDir: o.DataDir, JournalDir: o.JournalDir, Files: o.Files, DiskFiles: o.DiskHost, OpenJournal: o.OpenJournal,
		Disks: o.Disks, PeerTimeout: o.PeerTimeout, Wall: o.Wall, Logger: o.Logger, Hangs: s.host.JournalHangs})
	if err != nil {
		return err
	}
	s.host.Journal = s.host.Stores.Data.Journal
	s.host.Space = &space.Watch{Stores: s.host.Stores.Spaces, Volumes: len(o.Volumes), Free: s.host.FreeAt, Logger: o.Logger}
	return nil
}

// openVolumes opens the volumes of the catalog and of the configuration.
func (s *Server) openVolumes() error {
	s.sections.Store(&sections{s.opt.Volumes, s.opt.Unlisted})
	if err := s.openCatalog(); err != nil {
		return err
	}
	return s.host.Open(s.opt.Volumes)
}

// Host returns the server's volumes and what they share.
func (s *Server) Host() *volume.Host { return s.host }

// Storage returns the manager of the server's disks. The server must have been started.
func (s *Server) Storage() *storage.Storage { return s.storage }

// Volume returns the local volume of that name, or nil.
func (s *Server) Volume(name string) *volume.Volume { return s.host.ByName(name) }

// Volumes returns all volumes in configuration order.
func (s *Server) Volumes() []*volume.Volume { return slices.Clone(s.host.All()) }

// ID is the server's id, Cluster the name of its cluster, Version the program's.
func (s *Server) ID() record.ServerID { return s.opt.ID }

func (s *Server) Cluster() string { return s.opt.Cluster }
func (s *Server) Version() string { return s.opt.Version }

// Linked returns the peers that have an open link.
func (s *Server) Linked() (ids []record.ServerID) {
	for _, l := range s.host.Links.Up() {
		ids = append(ids, l.Peer())
	}
	return ids
}

// CheckReach returns an error if this server has no address for server id. Such a server cannot become a member of a
// volume.
func (s *Server) CheckReach(id record.ServerID) error {
	switch {
	case s.host.Links.Knows(id):
		return nil
	case s.opt.TLS == nil:
		return fmt.Errorf("server %s does not know server %s: add a [[server]] table for it on every server, and reload them", s.opt.ID, id)
	}
	return finding.Errorf("server %s does not know server %s: type `%v` where the CA is, or add a [[server]] table for it on every server, and reload them", s.opt.ID, id, finding.Run("server invite", id.String(), "ADDRESS"))
}

// Stop shuts down in the order documented on Server. With handover, a master first asks a live in-sync slave
// to take over. Client connections are closed without a reply. Stop returns within ten seconds unless the data
// directory or an image outside Options.Disks hangs; ctx can only shorten that. If a job hangs there, Stop names it in
// an error soon afterwards, and leaves the files open until the job returns. Later calls wait for the first.
func (s *Server) Stop(ctx context.Context, handover bool) error {
	if s.stopping.Swap(true) { // This is not a sync.Once, because the virtual time of tests stands still while a goroutine waits for a mutex.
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
	awaitReplacements := s.host.StopOpening()
	s.opt.Logger.Info("server stops", "server", s.opt.ID.String(), "handover", handover)
	// If stopping takes too long, close the disks, which releases the calls that hang on them.
	defer time.AfterFunc(volume.StopTimeout, s.host.Disks.Close).Stop()
	var late <-chan time.Time
	if ctx.Err() == nil {
		late = time.After(volume.StopTimeout + jobsTimeout)
	}
	closed := make(chan error, 1)
	go func() {
		awaitReplacements()
		s.host.Drain(ctx, handover)
		closed <- s.closeAll(ctx.Err() == nil)
	}()
	s.stopErr = s.awaitClosing(closed, late)
	s.opt.Logger.Info("server stopped", "server", s.opt.ID.String())
	return s.stopErr
}

// Close stops without a handover or checkpoint, like a crash of the process.
func (s *Server) Close() error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return s.Stop(ctx, false)
}

// closeAll stops and closes everything. If graceful is set, it announces the shutdown to the peers.
func (s *Server) closeAll(graceful bool) error {
	var errs []error
	keep := func(what string, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", what, err))
		}
	}
	s.host.Close(graceful)
	if s.audit != nil {
		s.audit.Close()
	}
	if s.directory != nil {
		s.directory.Close()
	}
	if s.storage != nil {
		s.storage.Close()
	}
	if s.host.Stores != nil { // before the disks, whose probes end the wait for one that hangs
		keep("close journal", s.host.Stores.Close())
	}
	if s.host.Disks != nil {
		s.host.Disks.Close()
	}
	if s.host.Events != nil {
		if graceful {
			s.host.Emit(client.StateChange{Kind: client.EventStopped, Text: "the server stopped"})
		}
		s.host.Events.Close()
	}
	if s.host.Data != nil {
		keep("close data directory", s.host.Data.Close())
	}
	return errors.Join(errs...)
}

// VolumeByID returns the local volume with that id, or nil.
func (s *Server) VolumeByID(id record.VolumeID) *volume.Volume { return s.host.ByID(id) }

// Logger returns the server's log.
func (s *Server) Logger() *slog.Logger { return s.opt.Logger }

// Wall returns the server's wall-clock time.
func (s *Server) Wall() time.Time { return s.opt.Wall() }

// Disks returns the server's disks. The server must have been started.
func (s *Server) Disks() *disks.Set { return s.host.Disks }

// UseDisks applies the [[disk]] sections of a reloaded configuration.
func (s *Server) UseDisks(list []disks.Config) error { return s.Storage().UseDisks(list) }

// Healer returns the controller that replaces absent members of volumes with new ones. The server must have been
// started.
func (s *Server) Healer() *heal.Healer { return s.healer }

// Follower returns the controller that moves a volume's master role to the server of its writing client. The server
// must have been started.
func (s *Server) Follower() *follow.Follower { return s.follower }

// Gateways returns the server's side of the gateways that serve shares. The server must have been started.
func (s *Server) Gateways() *arbiter.Service { return s.gateways }

// newLinks prepares this server's links.
func (s *Server) newLinks() *peer.Links {
	return peer.New(peer.Config{
		Cluster: s.opt.Cluster, Self: s.opt.ID, Incarnation: s.host.Data.Identity.Incarnation, Software: "blockrepl " + s.opt.Version,
		Listen: s.opt.Peers, Servers: s.membership.Addresses(), Timeout: s.opt.PeerTimeout, Silence: s.opt.Silence, TLS: s.opt.TLS,
		Net: s.opt.Net, Clock: s.opt.Clock, Rand: s.opt.Rand, Logger: s.opt.Logger, Upgraded: s.directory.Upgraded,
		Admit: s.opt.AdmitPeer, Guest: s.opt.Guest, Tunnel: s.opt.Tunnel, Relay: s.Receive, Unknown: s.onUnknownVolume,
		Trust: s.trust, Up: func() { s.directory.LinkUp(); s.trust.LinkUp(); s.clocks.Recheck(); s.audit.LinkUp() },
		CopyDelay: s.host.Pacer.Reserve, Volumes: s.host.Peers, Volume: s.host.Peer, Named: func(name string) bool { return s.Volume(name) != nil },
	})
}
