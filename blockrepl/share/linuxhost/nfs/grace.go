package nfs

import (
	"net/netip"
	"time"
)

// After a takeover nfsd grants no new opens and locks until its earlier clients have reclaimed theirs. Files that are open
// can be read and written meanwhile. nfsd ends this grace period as soon as all clients on the list have reclaimed. This
// file decides how long to wait for the clients that have not.

// missingClient is a client on the list that has not finished reclaiming.
type missingClient struct {
	reclaiming bool // it has returned
	dead       bool // it is on the share's network, and has not answered ARP or neighbor discovery
	down       bool // export.Request.IsDown says so, which has waited for it already
}

// isGraceOver decides whether to give up on the missing clients. reachableFor is how long clients have been able to reach
// the share.
func isGraceOver(reachableFor time.Duration, missing []missingClient) bool {
	wait := time.Duration(0)
	for _, c := range missing {
		switch {
		case c.reclaiming:
			wait = max(wait, graceTimeMax)
		case c.down:
		case c.dead:
			wait = max(wait, graceTimeDead)
		default:
			wait = max(wait, graceTime)
		}
	}
	return len(missing) > 0 && reachableFor >= wait
}

// runGrace ends the grace period when isGraceOver says so. It counts only the time in which some client is connected,
// because the share may get its address late, or may lose it for a while.
func (s *server) runGrace() {
	var reachableFor time.Duration
	alive := map[netip.Addr]bool{}
	refusals := 0
	looked := time.Now()
	for pause(s.ctx, graceInterval) {
		// A longer gap may be a hang of this process, in which the share had no address.
		elapsed := min(time.Since(looked), 2*graceInterval)
		looked = time.Now()
		clients, inGrace := s.ledger.missing()
		if !inGrace {
			return
		}
		if !s.network.connections().established {
			continue
		}
		reachableFor += elapsed
		missing := s.lookFor(clients, alive)
		if !isGraceOver(reachableFor, missing) {
			continue
		}
		if err := writeByChild(s.dir.nfsd("v4_end_grace"), "Y"); err != nil {
			// One refusal is normal if the grace period has just ended, which the next round finds out.
			refusals++
			if refusals == 2 {
				s.log.Warn("cannot end the grace period, so clients cannot open or lock files; retrying", "err", err)
			}
			continue
		}
		for _, c := range clients {
			s.log.Warn("a client has not returned after the takeover, and has lost its locks", "client", withoutProof(c.Name), "address", c.Address)
		}
		return
	}
}

// lookFor finds out what it can about the clients. alive collects the addresses that cannot be taken for dead.
func (s *server) lookFor(clients []savedClient, alive map[netip.Addr]bool) []missingClient {
	var unheard []netip.Addr
	for _, c := range clients {
		if !alive[c.Address] {
			unheard = append(unheard, c.Address)
		}
	}
	silent := s.network.silentNeighbors(unheard)
	for _, address := range unheard {
		alive[address] = !silent[address]
	}
	returned := map[string]bool{}
	for _, c := range listClients(s.dir) {
		if c.silentFor <= leaseTime {
			returned[string(c.name)] = true
		}
	}
	var missing []missingClient
	for _, c := range clients {
		down := s.request.IsDown != nil && s.request.IsDown(string(c.Name))
		missing = append(missing, missingClient{reclaiming: returned[string(c.Name)], dead: !alive[c.Address], down: down})
	}
	return missing
}
