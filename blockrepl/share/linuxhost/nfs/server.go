package nfs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/share/notice"
)

// server is the running export of one share.
type server struct {
	log     *slog.Logger
	dir     shareDir
	request export.Request

	// start sets these four. One is nil if start failed before it.
	ledger  *ledger
	volume  *fileSystem
	network *network
	access  *access
	// relay is nil for a share with a port, and until start has succeeded.
	relay atomic.Pointer[relay]

	ctx  context.Context // ends with Withdraw
	stop context.CancelFunc
	// answering are the goroutines that answer nfsd's upcalls. They end promptly after stop.
	answering sync.WaitGroup
	// watching are the other goroutines. They may wait for the device, and for the answer to an upcall.
	watching sync.WaitGroup
	resized  chan struct{} // wakes runGrowth
	space    atomic.Pointer[client.ShareSpace]

	mu      sync.Mutex
	failure error // why the export has stopped working
	leases  leases
	grace   grace
	expired []election.Expiry // until Expiries returns them
}

var _ export.Drainer = (*server)(nil)

func newServer(log *slog.Logger, request export.Request) (*server, error) {
	dir, err := filepath.Abs(request.Dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir) // nfsd names the export by its real path
	}
	if err != nil {
		return nil, err
	}
	s := &server{log: log, dir: shareDir(dir), request: request, resized: make(chan struct{}, 1)}
	s.leases = leases{lease: request.Share.Lease(), began: time.Now()}
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s, nil
}

func (s *server) start(ctx context.Context) (err error) {
	if s.ledger, err = loadLedger(ctx, s.log, s.request.State, s.request.Share.Serial); err != nil {
		return err
	}
	s.grace = newGrace(s.leases.lease)
	if s.volume, err = mountVolume(ctx, s.request, s.dir, s.ledger); err != nil {
		return err
	}
	address := s.request.Share.Address.Addr()
	if s.network, err = makeNetwork(s.dir, address); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := s.startNfsd(); err != nil {
		return err
	}
	s.watching.Go(s.runGrace)
	s.watching.Go(s.runGrowth)
	s.watching.Go(s.runHealth)
	s.watching.Go(s.runLeaseWatch)
	s.watching.Go(s.runBacklogWatch)
	s.watching.Go(s.runUpkeep)
	if !address.IsValid() {
		return nil
	}
	r, err := startRelay(s.ctx, s.log, s.dir, s.request.Share.Address)
	s.relay.Store(r)
	return err
}

func (s *server) startNfsd() (err error) {
	wereAllowed, err := forbidDelegations()
	if err != nil {
		return err
	}
	if wereAllowed {
		s.log.Info("set fs.leases-enable=0 on this host, because a takeover would lose the locks under NFS delegations")
	}
	if err := mountControlFiles(s.dir); err != nil {
		return err
	}
	if s.access, err = openAccess(s.dir, s.request.Share); err != nil {
		return err
	}
	for cache := range s.access.channels {
		if cache == groupCache {
			s.answering.Go(func() { s.fail(s.serveGroups()) })
			continue
		}
		s.answering.Go(func() { s.fail(s.access.serve(s.ctx, cache)) })
	}
	if err := configureNfsd(s.dir, s.Listener().Address, s.grace.nfsdTime()); err != nil {
		return err
	}
	s.answering.Go(func() { s.fail(track(s.ctx, s.dir, s.record, s.fail)) })
	if err := startThreads(s.dir, serverName(s.request.Share.Serial)); err != nil {
		return err
	}
	if !s.ledger.hasBegunGrace() {
		return errors.New("nfsd has started without asking for the list of clients, so their locks would be lost; " +
			"the host is overloaded, or its kernel is older than 5.4")
	}
	return s.Check()
}

// serverName is the server's owner and scope in the protocol. A client reclaims its locks only from a server with the name
// that it knows, and takes two addresses with one name for one server.
func serverName(serial string) string { return "blockrepl-" + serial }

// record applies an upcall to the ledger, and returns the names that answer it.
func (s *server) record(call upcall) (names [][]byte, err error) {
	switch call.command {
	case commandGraceStart:
		names = s.ledger.beginGrace()
	case commandCreate:
		err = s.ledger.add(s.ctx, call.name, func() netip.Addr { return addressOf(listClients(s.dir), call.name) })
	case commandRemove:
		err = s.removeClient(call.name)
	case commandGraceDone:
		err = s.endGrace()
	}
	if errors.Is(err, errLedgerFull) {
		s.log.Warn("a client will lose its locks at a takeover", "client", withoutProof(call.name), "err", err)
	} else if err != nil {
		// nfsd only logs an error, and then grants locks that contradict the stored list. After a takeover two clients could
		// reclaim the same lock. So nfsd gets its answer only when Withdraw has cut the clients off.
		s.fail(err)
		<-s.ctx.Done()
	}
	return names, err
}

// fail keeps the first error for Check. It ignores nil.
func (s *server) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failure == nil {
		s.failure = err
	}
}

// Check implements export.Export.
func (s *server) Check() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failure
}

// Listener implements export.Export.
func (s *server) Listener() export.Listener {
	if address := s.request.Share.Address; address.IsValid() {
		return export.Listener{Address: netip.AddrPortFrom(address.Addr(), port)}
	}
	return export.Listener{Address: netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), port), Namespace: s.dir.namespace()}
}

// Update implements export.Export. The file system grows in the background.
func (s *server) Update(_ context.Context, share gateway.Share) error {
	s.mu.Lock()
	s.leases.lease = share.Lease()
	s.mu.Unlock()
	clock.Signal(s.resized)
	return s.access.update(share)
}

// Drain implements export.Drainer. nfsd does not tell how many requests are running, so Drain waits until the device is
// idle and the clients have acknowledged all replies.
func (s *server) Drain(ctx context.Context) {
	if err := s.access.holdRequests(); err != nil {
		s.log.Warn("cannot let running requests finish", "err", err)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, drainTimeMax)
	defer cancel()
	before, _ := s.volume.activity()
	for clock.Sleep(ctx, drainQuietTime) {
		now, inFlight := s.volume.activity()
		if now == before && !inFlight && !s.network.connections().sending && !s.relay.Load().isSending() {
			return
		}
		before = now
	}
	s.log.Info("requests are still running at the handover, so the next gateway may execute them again")
}

// runGrowth makes the file system fill the device: at the start, because the volume may have grown while nobody served
// it, and after each Update. A file system that cannot grow still serves.
func (s *server) runGrowth() {
	for {
		var retry <-chan time.Time
		err := s.volume.grow()
		notice.While(s.log, err != nil && s.ctx.Err() == nil, "cannot grow the share's file system", "err", err)
		if err != nil {
			retry = time.After(growRetryInterval)
		}
		select {
		case <-s.resized:
		case <-retry:
		case <-s.ctx.Done():
			return
		}
	}
}

// runHealth examines the export, so that Check need not wait for anything.
func (s *server) runHealth() {
	for clock.Sleep(s.ctx, healthInterval) {
		s.fail(s.keepDelegationsOff())
		if err := s.volume.check(); err != nil {
			s.fail(fmt.Errorf("the file system on %s has failed: %w; see the kernel's log", s.request.Device, err))
		}
		s.fail(checkThreads(s.dir))
		s.measureSpace()
	}
}

// runUpkeep follows the clients' addresses, and expires clients that have been silent for long.
func (s *server) runUpkeep() {
	var silent silences
	for clock.Sleep(s.ctx, upkeepInterval) {
		clients := listClients(s.dir)
		s.fail(s.ledger.updateAddresses(s.ctx, clients))
		silent = silent.after(upkeepInterval, clients)
		s.expireSilent(clients, silent)
	}
}
