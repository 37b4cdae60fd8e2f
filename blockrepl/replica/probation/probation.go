// Package probation decides when writes may wait again for a server that is out of the in-sync set: when it
// has proved that it keeps up. It is pure. Times are those since boot.
//
//	Behind    it is away, is resynced, or lacks much; writes do not wait for it
//	OnTrial   it keeps up over its present link, and has to go on with that for a while
//	Awaited   writes wait for it; it is proposed once it holds all that is committed
package probation

import (
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Standing is how far a server out of sync is on its way back.
type Standing uint8

// The standings.
const (
	Behind Standing = iota
	OnTrial
	Awaited
)

// Account is the master's of one other server. Its zero value is that of one which never left.
type Account struct {
	At      Standing
	KeptOut bool // an operator forgot it while it answered
	Stops   bool // it leaves in order: nobody waits for it over this link any more

	since time.Duration // the trial began
	first record.Seq    // the last number then: it has to take that, or had it already
	mark  record.Seq    // a number by which it is timed; 0: it lacks nothing
	given time.Duration // when mark was the last number
	late  time.Duration // for how long it was late in this trial, all in all

	term  time.Duration // how long its next trial lasts; 0: the shortest
	taken time.Duration // when it was last taken back; 0: never
}

// The times of a trial, as parts and multiples of peer_timeout.
const (
	// Parts: the shortest trial is this part of it. So long may a server lack a record
	// before it is behind: that is the most that writes wait for one that is taken back.
	Parts = 4
	// nearFor: who has been near the end for so long and gets no nearer, since clients write as
	// fast as its disk does, may lack a record for most of peer_timeout. Else the volume would
	// have one copy less for as long as they do.
	nearFor = 8
	// Most bounds how long trials get; who was in sync for so long begins anew.
	Most = 64
	// forgotten: the trial of a server that an operator forgot although it answered.
	forgotten = 32
	// lateParts: it is late when it lacks a record for longer than this part of it. lateShare:
	// who was too slow may be so for this share of its trial.
	lateParts, lateShare = 20, 64
)

// Seen is what the master sees of the server at a moment.
type Seen struct {
	Now, Timeout     time.Duration
	Live             time.Duration // for how long it has been near the end
	Answered         time.Duration // when the newest heartbeat was sent that it has answered
	Durable, Applied record.Seq
	Last, Committed  record.Seq // of the master
}

// Lasts is how long the next trial does.
func (a *Account) Lasts(timeout time.Duration) time.Duration { return max(a.term, timeout/Parts) }

// First is the number that it has to take; 0: the trial has not begun.
func (a *Account) First() record.Seq {
	if a.At == Behind {
		return 0
	}
	return a.first
}

// Unsteady reports whether it left again and again.
func (a *Account) Unsteady(timeout time.Duration) bool { return a.term >= timeout }

// Left notes that the server leaves the set, or that writes waited for it in vain.
func (a *Account) Left(now, timeout time.Duration) {
	if a.At = Behind; a.Stops {
		return // that is no fault
	}
	if a.taken == 0 || now-a.taken > Most*timeout {
		a.term = 0
	} else {
		a.term = min(4*a.Lasts(timeout), Most*timeout)
	}
}

// Hold notes that an operator forgot a server that answers: it is too slow, or its disk hangs.
func (a *Account) Hold(now, timeout time.Duration) {
	a.Left(now, timeout)
	a.KeptOut, a.term = true, max(a.term, forgotten*timeout)
}

// Forgive lets it come back as soon as it keeps up.
func (a *Account) Forgive() { a.KeptOut, a.term = false, 0 }

// Taken notes that it was proposed for the set. It may leave before that is in force.
func (a *Account) Taken(now time.Duration) { a.taken = now }

// Returned notes that it is in sync.
func (a *Account) Returned(now time.Duration) { *a = Account{taken: now, term: a.term} }

// Try moves a server that is out of sync between behind and on trial. Who is fit has a live link, and
// room. It reports that writes waited for it in vain.
func (a *Account) Try(s *Seen, fit bool) (failed bool) {
	if !fit {
		a.At = Behind
		return false
	}
	if a.At == Behind {
		a.begin(s)
	}
	if a.mark != 0 && s.Durable >= a.mark {
		a.Lags(s.Now-a.given, s.Timeout)
		a.mark = 0
	}
	if a.mark == 0 && s.Durable < s.Last {
		a.mark, a.given = s.Last, s.Now
	}
	most := s.Timeout / Parts
	if !a.KeptOut && (s.Live > nearFor*s.Timeout || a.At == Awaited && a.term == 0) {
		most = s.Timeout - most // a write waits for it no longer than for one in sync
	}
	if a.mark != 0 && s.Now-a.given > most || a.KeptOut && a.late > a.term/lateShare {
		if failed = a.At == Awaited; failed {
			a.taken = s.Now
			a.Left(s.Now, s.Timeout)
		}
		a.begin(s)
	}
	return failed
}

// begin starts a trial, or starts it again.
func (a *Account) begin(s *Seen) {
	a.At, a.since, a.first, a.mark, a.late = OnTrial, s.Now, s.Last, 0, 0
}

// Lags counts for how long it was late: it lacked a record, or did not answer.
func (a *Account) Lags(d, timeout time.Duration) { a.late += max(0, d-timeout/lateParts) }

// Passed reports whether writes may wait for a server that is on trial. It has answered since
// that began: what was under way before tells nothing, for it may have promised another epoch
// since. And its image goes on, too, as far as anything was committed.
//
// One that has not left soon after it was taken back need not go on for a while: it has passed
// with the first record that it takes of those numbered since. Clients may write faster than its
// link carries for as long as they do not wait for it, and it would fall behind.
func (a *Account) Passed(s *Seen) bool {
	if a.At == Awaited || s.Durable > a.first && a.term == 0 && !a.KeptOut {
		return true
	}
	return s.Now-a.since >= a.Lasts(s.Timeout) && s.Answered > a.since &&
		s.Durable >= a.first && s.Applied >= min(a.first, s.Committed)
}
