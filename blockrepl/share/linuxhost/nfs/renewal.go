package nfs

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/notice"
)

// An idle client notices a takeover only when it renews its lease, and nobody can open a file until then. So nfsd always names
// its shortest lease. The share's longer lease comes from here: the gateway renews in the place of a silent client for as long
// as that client has an excuse (expiry.go).
//
// These renewals can wait behind a slow volume too. nfsd may then end a client's session, and tells the gateway only
// afterwards. A client that learned of that would give up its locks. So all clients' requests are suspended before nfsd's
// lease of a lock holder ends, until the renewal has got through.

// contact is what the gateway knows about one client's requests.
type contact struct {
	heardAt   time.Time // of the client's own last request
	renewing  bool      // the gateway's renewal is under way
	renewedAt time.Time // when the gateway's last renewal had ended
}

// seeClients takes a list that was read after now, and how long ago each connection has last received data. That time reveals
// a client that always has a request running, which nfsd shows as silent.
func (l *leases) seeClients(now time.Time, clients []nfsdClient, quietFor map[netip.AddrPort]time.Duration) {
	registered := map[netip.AddrPort]int{}
	for _, c := range clients {
		registered[c.connection()]++
	}
	contacts := map[string]contact{}
	for _, c := range clients {
		known := l.contacts[c.id]
		heard := []time.Time{known.heardAt}
		// nfsd counts whole seconds, and does not say who has renewed.
		if at := now.Add(-c.silentFor); !known.renewing && at.Sub(known.renewedAt) > time.Second {
			heard = append(heard, at)
		}
		if quiet, open := quietFor[c.connection()]; open && registered[c.connection()] == 1 {
			heard = append(heard, now.Add(-quiet))
		}
		known.heardAt = slices.MaxFunc(heard, time.Time.Compare)
		contacts[c.id] = known
	}
	l.contacts = contacts
}

// due returns the clients whose lease the gateway must renew, the most urgent first.
func (l *leases) due(now time.Time, all []nfsdClient) (due []nfsdClient) {
	for _, c := range all {
		if c.confirmed && c.silentFor >= renewAfter && l.excuse(now, c, all) != nil {
			due = append(due, c)
		}
	}
	slices.SortFunc(due, func(a, b nfsdClient) int { return cmp.Compare(b.silentFor, a.silentFor) })
	return due
}

func (l *leases) setRenewing(now time.Time, clients []nfsdClient, renewing bool) {
	for _, c := range clients {
		l.contacts[c.id] = contact{heardAt: l.contacts[c.id].heardAt, renewing: renewing, renewedAt: now}
	}
}

// suspends decides whether the clients' requests must wait. It takes the lock holders that nfsd is about to expire.
func (l *leases) suspends(now time.Time, endangered []nfsdClient) bool {
	if !l.inDanger {
		l.answeredAt = time.Time{}
	}
	l.inDanger = len(endangered) > 0
	// When nfsd ends a session, it dates the client's last renewal back to the host's boot, which is before its own start.
	hasEnded := func(c nfsdClient) bool { return c.silentFor > now.Sub(l.began)+time.Second }
	return l.inDanger && (l.answeredAt.IsZero() || now.Sub(l.answeredAt) < suspensionMax || slices.ContainsFunc(endangered, hasEnded))
}

// runLeaseWatch keeps the leases of excused clients until the export ends. It runs one batch of renewals at a time.
func (s *server) runLeaseWatch() {
	ticker := time.NewTicker(renewInterval)
	defer ticker.Stop()
	renewed := make(chan struct{}, 1)
	for renewing := false; ; {
		select {
		case <-s.ctx.Done():
			return
		case <-renewed:
			renewing = false
			s.guardLeases()
		case <-ticker.C:
			if due := s.guardLeases(); len(due) > 0 && !renewing {
				renewing = true
				s.watching.Go(func() {
					s.renew(due[:min(len(due), renewalsMax)])
					renewed <- struct{}{}
				})
			}
		}
	}
}

// guardLeases suspends or resumes the clients' requests, and returns the clients that need a renewal.
func (s *server) guardLeases() []nfsdClient {
	now := time.Now()
	all := listClients(s.dir)
	var quietFor map[netip.AddrPort]time.Duration
	if slices.ContainsFunc(all, func(c nfsdClient) bool { return c.silentFor >= renewAfter }) {
		quietFor = quietTimes(s.dir, s.request.Share.Address.Addr())
	}
	s.mu.Lock()
	s.leases.seeClients(now, all, quietFor)
	due := s.leases.due(now, all)
	s.mu.Unlock()

	var endangered, others []nfsdClient
	for _, c := range due {
		if c.silentFor >= suspendAfter && hasLocks(s.dir, c) {
			endangered = append(endangered, c)
		} else if !isEmpty(s.dir.nfsd("clients", c.id, "states")) {
			others = append(others, c)
		}
	}
	s.mu.Lock()
	suspends := s.leases.suspends(now, endangered)
	s.mu.Unlock()
	s.fail(s.access.suspend(suspends))
	return append(endangered, others...)
}

func (s *server) renew(clients []nfsdClient) {
	s.setRenewing(clients, true)
	defer s.setRenewing(clients, false)
	ctx, cancel := context.WithTimeout(s.ctx, renewTimeMax)
	defer cancel()
	conn, err := dialNfsd(ctx, s.dir, netip.AddrPortFrom(renewalAddress.Addr(), 0), renewalAddress)
	if err == nil {
		defer conn.Close()
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		err = callRenewals(conn, clients, s.noteAnswer)
	}
	if ctx.Err() == nil {
		s.noteAnswer() // an error counts too, because waiting would not mend it
		notice.While(s.log, err != nil, "cannot renew the leases of silent clients, so only a takeover can keep their locks", "err", err)
	}
}

func (s *server) setRenewing(clients []nfsdClient, renewing bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leases.setRenewing(time.Now(), clients, renewing)
}

func (s *server) noteAnswer() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leases.answeredAt.IsZero() {
		s.leases.answeredAt = time.Now()
	}
}
