package nfs

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/share/notice"
)

// After a takeover nfsd grants no new opens and locks until its earlier clients have reclaimed theirs. Files that are open
// can be read and written meanwhile. nfsd ends this grace period as soon as all clients on the list have reclaimed. This
// file decides how long to wait for the clients that have not.
//
// A shorter wait for clients that answer no probe was rejected, because a dead client looks like one whose link flaps.

var errGraceCutShort = errors.New("nfsd has ended the grace period before all clients could reclaim their locks, so only a takeover can keep those")

// missingClient is a client on the list that has not finished reclaiming.
type missingClient struct {
	reclaiming bool // it has returned
	delayed    bool // it waits for the server
}

// grace counts the time that missing clients have had. It does no I/O.
type grace struct {
	wait time.Duration // for a missing client; it does not change once nfsd runs
	// answeredFor is how long the gateway has let clients in. reachedFor is the part of that time in which some client was
	// connected, which proves that the network leads here.
	answeredFor, reachedFor time.Duration
	givenUp                 bool // isOver has said so
}

func newGrace(lease time.Duration) grace { return grace{wait: lease + graceMargin} }

// nfsdTime returns when nfsd ends the grace period by itself. That counts from the start of nfsd, even if no client can reach
// the share. It must not be much longer, because nfsd may not look for expired leases any earlier.
func (g *grace) nfsdTime() time.Duration { return 2*g.wait + addressWait }

func (g *grace) pass(elapsed time.Duration, answers, connected bool) {
	if answers {
		g.answeredFor += elapsed
	}
	if answers && connected {
		g.reachedFor += elapsed
	}
}

// isOver decides whether to give up on the missing clients.
func (g *grace) isOver(missing []missingClient) bool {
	isPresent := func(c missingClient) bool { return c.reclaiming || c.delayed }
	return len(missing) > 0 && g.reachedFor >= g.wait && !slices.ContainsFunc(missing, isPresent)
}

// mayEnd decides whether the missing clients have had their time when nfsd ends the grace period.
func (g *grace) mayEnd(missing []missingClient) bool {
	if len(missing) == 0 || g.givenUp {
		return true
	}
	return g.answeredFor >= g.wait && !slices.ContainsFunc(missing, func(c missingClient) bool { return c.delayed })
}

// lookFor describes the clients that have not reclaimed yet.
func (l *leases) lookFor(now time.Time, awaited []savedClient, all []nfsdClient) (missing []missingClient) {
	for _, c := range awaited {
		reclaiming := slices.ContainsFunc(all, func(known nfsdClient) bool { return bytes.Equal(known.name, c.Name) })
		// A client needs several requests to return, and each starves anew, so look back beyond the last one.
		starved := l.backlog.hasStarved(c, now.Add(-l.lease/3), all)
		missing = append(missing, missingClient{reclaiming: reclaiming, delayed: starved || reclaiming && l.backlog.deviceHangs()})
	}
	return missing
}

// runGrace ends the grace period when isOver says so.
func (s *server) runGrace() {
	const stuck = "cannot end the grace period, so clients cannot open or lock files; retrying"
	defer notice.While(s.log, false, stuck)
	refusals := 0
	looked := time.Now()
	for clock.Sleep(s.ctx, graceInterval) {
		// A longer gap may be a hang of this process, in which the share had no address.
		elapsed := min(time.Since(looked), 2*graceInterval)
		looked = time.Now()
		awaited, inGrace := s.ledger.missing()
		if !inGrace {
			return
		}
		if !s.givesUpOn(awaited, elapsed) {
			continue
		}
		err := writeByChild(s.dir.nfsd("v4_end_grace"), "Y")
		if err == nil {
			return
		}
		// One refusal is normal if the grace period has just ended, which the next round finds out.
		refusals++
		if refusals == 2 {
			notice.While(s.log, true, stuck, "err", err)
		}
	}
}

func (s *server) givesUpOn(awaited []savedClient, elapsed time.Duration) bool {
	connected := s.network.connections().established
	all := listClients(s.dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.grace.pass(elapsed, s.leases.outages.answers(now), connected)
	s.grace.givenUp = s.grace.isOver(s.leases.lookFor(now, awaited, all))
	return s.grace.givenUp
}

// endGrace takes the missing clients off the ledger, or returns why they must stay. nfsd grants nothing new until then.
func (s *server) endGrace() error {
	late, _ := s.ledger.missing()
	all := listClients(s.dir)
	s.mu.Lock()
	mayEnd := s.grace.mayEnd(s.leases.lookFor(time.Now(), late, all))
	s.mu.Unlock()
	if !mayEnd {
		return errGraceCutShort
	}
	if err := s.ledger.endGrace(s.ctx); err != nil {
		return err
	}
	for _, c := range late {
		s.noteExpiry(c, fmt.Sprintf("it did not reclaim them within %v after a takeover", s.grace.wait))
	}
	return nil
}
