package roster

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// checkInvariants asserts the invariants of the server and the mastership that a step has chosen. Checking all of
// them after every step would slow the play down.
func (p *play) checkInvariants(s *server, m *mastership) {
	p.fault = cmp.Or(p.fault, s.reg.BrokenInvariant())
	if m.lead != nil {
		p.fault = cmp.Or(p.fault, m.lead.BrokenInvariant())
	} else if m.cand != nil {
		p.fault = cmp.Or(p.fault, m.cand.BrokenInvariant())
	}
}

// judge advances every master's commit number and checks it against earlier commits.
func (p *play) judge() {
	for _, m := range p.epochs {
		if m.lead == nil || m.over {
			continue
		}
		if _, ok := m.lead.InForce(); !ok {
			continue
		}
		if p.newest == nil || p.newest.epoch.Less(m.epoch) {
			p.newest = m
		}
		if !m.serves() {
			continue
		}
		m.done = max(m.done, m.durable())
		for i := 1; i <= m.done; i++ {
			rec := m.log[i-1]
			if slices.Contains(p.done[i], rec) {
				continue
			}
			if p.done[i] = append(p.done[i], rec); rec.Less(p.served) && !p.force {
				p.fault = fmt.Sprintf("record %d of %v takes effect after %v has served", i, rec, p.served)
			}
		}
		if p.served.Less(m.epoch) {
			p.served = m.epoch
		}
	}
	if p.force {
		p.judgeSides()
		return
	}
	for _, m := range p.epochs {
		if m.lead != nil && m.epoch.Less(p.served) && m.reads() {
			p.fault = fmt.Sprintf("%v answers a read after %v has served", m.epoch, p.served)
		}
	}
	for i, recs := range p.done {
		switch {
		case len(recs) > 1:
			p.fault = fmt.Sprintf("two records are committed at number %d: %v", i, recs)
		case i > len(p.newest.log) || p.newest.log[i-1] != recs[0]:
			p.fault = fmt.Sprintf("%v lacks the committed record %d of %v", p.newest.epoch, i, recs[0])
		}
	}
}

// judgeSides checks that, on each side of a fork, a newer master holds every commit of an older one.
func (p *play) judgeSides() {
	for i, newer := range p.epochs {
		if newer.lead == nil {
			continue
		}
		if _, ok := newer.lead.InForce(); !ok {
			continue
		}
		for _, older := range p.epochs[:i] {
			if older.lead != nil && slices.Equal(older.rosters[0].Forks, newer.rosters[0].Forks) && common(older.log, newer.log) < older.done {
				p.fault = fmt.Sprintf("%v lacks what %v committed on its side", newer.epoch, older.epoch)
			}
		}
	}
}

// judgeFork checks a server that changes sides. It may drop its side's commits only if it is out of sync
// there, since the in-sync servers keep them.
func (p *play) judgeFork(s *server, own *Roster, log []record.Epoch) {
	inSync, done := false, 0 // by its own side
	for _, m := range p.epochs {
		if m.lead == nil || !slices.Equal(m.rosters[0].Forks, own.Forks) {
			continue
		}
		if r, ok := m.lead.InForce(); ok {
			inSync = slices.Contains(r.InSync, s.Server)
		}
		if common(s.journal, m.log) >= m.done {
			done = max(done, m.done)
		}
	}
	if at := common(s.journal, log); inSync && at < done {
		p.fault = fmt.Sprintf("%v leaves its side of a fork, and the record %d that this committed", s.ID, at+1)
	}
}

// judgeLeft checks the side that s leaves, which may need its vote. If that side has commits that the other
// lacks, its clients would end up on the other side without their writes.
func (p *play) judgeLeft(s *server, own *Roster, to *mastership) {
	for _, m := range p.epochs {
		if m.lead == nil || !slices.Equal(m.rosters[0].Forks, own.Forks) || common(m.log, to.log) >= m.done {
			continue
		}
		if r, ok := m.lead.InForce(); ok && slices.Contains(r.Voters(), s.Server) {
			p.fault = fmt.Sprintf("%v leaves a side of a fork that committed record %d for %v, which lacks it", s.ID, m.done, to.epoch)
		}
	}
}

// checkProgress checks that the volume is never stuck: some servers, all others being silent from now on,
// elect one of them that is in sync by their newest roster, if they are a majority of its voters.
func (p *play) checkProgress() {
	var some []*server
	var ids []Server
	var r Roster
	for _, s := range p.servers {
		if !s.lost && p.dice.IntN(3) > 0 {
			some, ids = append(some, s), append(ids, s.Server)
			if s.reg.Accepted.Compare(&r) > 0 {
				r = s.reg.Accepted
			}
		}
	}
	if r.IsZero() || !r.hasMajority(ids) {
		return
	}
	for _, m := range p.epochs {
		clear(m.leases) // they end
	}
	for _, s := range some {
		if !slices.Contains(r.InSync, s.Server) {
			continue
		}
		m := &mastership{epoch: record.Epoch{Counter: 100, Server: s.ID}, at: s}
		p.promise(s, m.epoch)
		m.cand = Stand(m.epoch, s.Server, s.reg.Accepted)
		p.add(m)
		for _, o := range some {
			if o != s && p.promise(o, m.epoch) {
				m.cand.Add(o.Server, o.reg.Accepted)
			}
		}
		first, err := m.cand.Begin(p.leased(m.at))
		if err == nil {
			p.lead(m, first, s)
			for _, o := range some {
				p.accept(o, m)
				for range 2*len(m.log) + 2*len(o.journal) + 2 {
					p.take(o, m)
				}
			}
		}
		if p.judge(); p.fault == "" && !m.serves() {
			p.fault = fmt.Sprintf("%v cannot lead with %v: %v", s.ID, ids, err)
		}
		return
	}
}
