package nfs

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
)

// nfsd expires a client whose lease nobody has renewed in time (renewal.go), whoever is at fault. But nfsd waits for the ledger
// before it frees the client's locks. If the client has not had its time, the export fails at that point, because the takeover
// that follows lets every client reclaim.

var (
	errExpiredByOutage  = errors.New("it could not renew its locks while the gateway was silent")
	errExpiredByBacklog = errors.New("it could not renew its locks while nfsd was waiting for the volume")
	errExpiredEarly     = errors.New("it is absent, and the share's lease has not ended")
)

var _ export.LeaseWatcher = (*server)(nil)

// leases holds what is needed to judge whether a client has had its time. It does no I/O.
type leases struct {
	lease    time.Duration // the share's
	began    time.Time     // before nfsd has started
	outages  outages
	backlog  backlog
	contacts map[string]contact // by the client's id

	inDanger   bool      // nfsd is about to expire an excused lock holder
	answeredAt time.Time // when nfsd has first answered a renewal during that danger
}

// excuse returns why a silent client must keep its locks, or nil.
func (l *leases) excuse(now time.Time, c nfsdClient, all []nfsdClient) error {
	switch {
	case l.outages.isRecent(now, l.lease):
		return errExpiredByOutage
	case l.backlog.hasStarved(c.saved(), now.Add(-l.lease), all):
		return errExpiredByBacklog
	case nfsdLease < l.lease && now.Sub(l.contacts[c.id].heardAt) < l.lease:
		return errExpiredEarly
	}
	return nil
}

func (s *server) excuse(c nfsdClient, all []nfsdClient) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leases.excuse(time.Now(), c, all)
}

func (s *server) lease() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leases.lease
}

// runBacklogWatch looks at the backlog until the export ends.
func (s *server) runBacklogWatch() {
	for clock.Sleep(s.ctx, min(s.lease()/looksPerLease, lookIntervalMax)) {
		unread := s.network.connections().unread
		counters, inFlight := s.volume.activity()
		s.mu.Lock()
		s.leases.backlog.seeSockets(time.Now(), unread, s.leases.lease)
		s.leases.backlog.seeDevice(counters, inFlight)
		s.mu.Unlock()
	}
}

// removeClient takes a client that nfsd is removing off the ledger, or returns why that client must stay.
func (s *server) removeClient(name []byte) error {
	all := listClients(s.dir)
	named := slices.DeleteFunc(slices.Clone(all), func(c nfsdClient) bool { return !c.confirmed || !bytes.Equal(c.name, name) })
	// nfsd has two clients of one name when that client has restarted, and so has forgotten its locks itself.
	if len(named) != 1 || isEmpty(s.dir.nfsd("clients", named[0].id, "states")) {
		return s.ledger.remove(s.ctx, name)
	}
	if excuse := s.excuse(named[0], all); excuse != nil {
		// nfsd has ended the client's session already. If the client learned that, it would give up its locks.
		held := s.access.holdRequests()
		return errors.Join(fmt.Errorf("only a takeover can keep the locks of client %q: %w", withoutProof(name), excuse), held)
	}
	if err := s.ledger.remove(s.ctx, name); err != nil {
		return err
	}
	s.noteExpiry(named[0].saved(), fmt.Sprintf("it was silent for longer than the lease of %v", s.lease()))
	return nil
}

// expireSilent expires the clients that have been silent for long, although nobody wants their locks.
func (s *server) expireSilent(clients []nfsdClient, silent silences) {
	for _, c := range clients {
		if silent[c.id] < silenceMax || s.excuse(c, clients) != nil || s.ctx.Err() != nil {
			continue
		}
		if err := writeByChild(s.dir.nfsd("clients", c.id, "ctl"), "expire"); err != nil {
			s.log.Debug("a silent client is not expired", "client", withoutProof(c.name), "err", err) // as is normal if it is gone
		}
	}
}

func (s *server) noteExpiry(c savedClient, reason string) {
	e := election.Expiry{Client: election.Text(withoutProof(c.Name)), Reason: reason}
	if !c.Address.IsLoopback() { // that would be the relay's
		e.Address = c.Address
	}
	s.log.Info("a client has lost its locks", "client", e.Client, "address", c.Address, "reason", reason)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.expired) < election.ExpiriesMax {
		s.expired = append(s.expired, e)
	}
}

// Renewed implements export.LeaseWatcher.
func (s *server) Renewed(lease time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leases.outages.renew(time.Now(), lease)
}

// Expiries implements export.LeaseWatcher.
func (s *server) Expiries() []election.Expiry {
	s.mu.Lock()
	defer s.mu.Unlock()
	expired := s.expired
	s.expired = nil
	return expired
}
