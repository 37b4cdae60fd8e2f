// Package probation decides when an out-of-sync server has proved that it keeps up, so that writes may wait
// for it again. The package is pure. Times are measured since boot.
//
//	Behind       it is away, resyncing or far behind; writes do not wait for it
//	OnProbation  it keeps up over its current link, and after a penalty must do so for a while
//	Awaited      writes wait for it; it is proposed once it holds every committed record
package probation

import (
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Standing is the stage that an out-of-sync server has reached on its way back into the in-sync set.
type Standing uint8

// The standings.
const (
	Behind Standing = iota
	OnProbation
	Awaited
)

// Account is the master's probation record of one peer. The zero value describes a peer that never left.
type Account struct {
	At      Standing
	KeptOut bool // the operator excluded the server while it was responsive
	Stops   bool // the server is stopping gracefully, and is not readmitted on this link

	since      time.Duration // start of the probation
	first      record.Seq    // the master's last record when the probation began; the server must reach it
	timed      record.Seq    // the record whose acknowledgement is being timed; 0: the server lacks none
	timedSince time.Duration // when the timing of record timed began
	late       time.Duration // total lateness during this probation

	term         time.Duration // length of the server's next probation; 0: the minimum
	readmittedAt time.Duration // when the server was last readmitted to the in-sync set; 0: never
}

// Probation times, as fractions and multiples of peer_timeout.
const (
	// Parts limits how late a server on probation may be: if it lacks a record for longer than peer_timeout/Parts, its
	// probation starts over. That bounds the delay that a readmission adds to writes.
	Parts = 4
	// nearFor relaxes the limit of Parts. A server that has stayed near the end of the journal for
	// nearFor*peer_timeout, because clients write as fast as its disk, may lack a record for most of peer_timeout.
	// Otherwise the volume would be a copy short for as long as the load lasts.
	nearFor = 8
	// Most bounds the length of a probation to Most*peer_timeout. A server that stays in sync for that long loses its
	// penalty, the longer probation that it got for flapping.
	Most = 64
	// keptOutFor is the length of the probation, in multiples of peer_timeout, of a responsive server that the operator
	// excluded.
	keptOutFor = 32
	// Any delay beyond peer_timeout/lateParts counts as lateness. A server excluded for being slow may be
	// late for 1/lateShare of its probation.
	lateParts, lateShare = 20, 64
)

// Seen is the master's current view of an out-of-sync server.
type Seen struct {
	Now, Timeout     time.Duration
	Live             time.Duration // how long the server has been near the end of the master's journal
	Answered         time.Duration // send time of the newest heartbeat that the server has answered
	Durable, Applied record.Seq
	Last, Committed  record.Seq // the master's last and last committed record numbers
}

// Lasts returns how long the server's next probation lasts.
func (a *Account) Lasts(timeout time.Duration) time.Duration { return max(a.term, timeout/Parts) }

// AwaitsBeat reports whether the master must send another heartbeat for the probation, because the one sent at the time
// beat is no later than the probation's start.
func (a *Account) AwaitsBeat(beat time.Duration) bool { return a.At == OnProbation && beat <= a.since }

// First returns the record number that the server must reach to pass its probation, or 0 before the probation begins.
func (a *Account) First() record.Seq {
	if a.At == Behind {
		return 0
	}
	return a.first
}

// Unsteady reports whether the server has been flapping.
func (a *Account) Unsteady(timeout time.Duration) bool { return a.term >= timeout }

// Left records that the server left the in-sync set, or failed while writes waited for it. If the server was readmitted
// only recently, its next probation is four times as long.
func (a *Account) Left(now, timeout time.Duration) {
	a.At = Behind
	if a.Stops {
		return // a graceful stop carries no penalty
	}
	if a.readmittedAt == 0 || now-a.readmittedAt > Most*timeout {
		a.term = 0
	} else {
		a.term = min(4*a.Lasts(timeout), Most*timeout)
	}
}

// KeepOut records that the operator excluded a responsive server, because it is slow or its disk hangs.
func (a *Account) KeepOut(now, timeout time.Duration) {
	a.Left(now, timeout)
	a.KeptOut = true
	a.term = max(a.term, keptOutFor*timeout)
}

// Forgive resets the server's probation to the minimum, so that the server is readmitted as soon as it keeps up.
func (a *Account) Forgive() {
	a.KeptOut = false
	a.term = 0
}

// Taken records that the master has proposed to readmit the server to the in-sync set. The server may leave again
// before that roster is in force.
func (a *Account) Taken(now time.Duration) { a.readmittedAt = now }

// Returned records that the server is in sync again. It clears the account, but keeps the length of the next probation.
func (a *Account) Returned(now time.Duration) { *a = Account{readmittedAt: now, term: a.term} }

// Try starts, restarts or ends the probation of an out-of-sync server. fit means that it has a live link and
// enough space. Try returns true if the server fell behind while writes waited for it.
func (a *Account) Try(s *Seen, fit bool) (failed bool) {
	if !fit {
		a.At = Behind
		return false
	}
	if a.At == Behind {
		a.begin(s)
	}
	if a.timed != 0 && s.Durable >= a.timed {
		a.Lags(s.Now-a.timedSince, s.Timeout)
		a.timed = 0
	}
	if a.timed == 0 && s.Durable < s.Last {
		a.timed = s.Last
		a.timedSince = s.Now
	}
	most := s.Timeout / Parts
	if !a.KeptOut && (s.Live > nearFor*s.Timeout || a.At == Awaited && a.term == 0) {
		most = s.Timeout - most // a write still waits no longer for this server than for one in sync
	}
	if a.timed != 0 && s.Now-a.timedSince > most || a.KeptOut && a.late > a.term/lateShare {
		failed = a.At == Awaited
		if failed {
			a.readmittedAt = s.Now
			a.Left(s.Now, s.Timeout)
		}
		a.begin(s)
	}
	return failed
}

// Excuse restarts the timing of a record that still waits for a full link, once writes wait for the server. Before that, the
// timing bounds the backlog that they will have to wait for.
func (a *Account) Excuse(now time.Duration) {
	if a.At == Awaited {
		a.timedSince = now
	}
}

// IsWelcome reports whether the server is on probation, and has no penalty.
func (a *Account) IsWelcome() bool { return a.At == OnProbation && a.term == 0 && !a.KeptOut }

// begin starts or restarts the probation.
func (a *Account) begin(s *Seen) {
	a.At = OnProbation
	a.since = s.Now
	a.first = s.Last
	a.timed = 0
	a.late = 0
}

// Lags adds to the server's total lateness the part of d that exceeds timeout/lateParts. d is the delay of an
// acknowledgement or of a heartbeat's reply.
func (a *Account) Lags(d, timeout time.Duration) { a.late += max(0, d-timeout/lateParts) }

// Passed reports whether writes may wait for a server on probation. It must have answered a heartbeat sent
// during the probation, since it may have promised another epoch after earlier ones. Its image must also be
// applying committed records.
//
// A server without a penalty skips the waiting period if it has every record. It also passes as soon as it stores one
// record numbered during the probation. Until clients wait for it they may write faster than its link, and it would
// fall behind again.
func (a *Account) Passed(s *Seen) bool {
	clean := a.term == 0 && !a.KeptOut
	if a.At == Awaited || clean && s.Durable > a.first {
		return true
	}
	lasted := clean && s.Durable >= s.Last || s.Now-a.since >= a.Lasts(s.Timeout)
	return lasted && s.Answered > a.since && s.Durable >= a.first && s.Applied >= min(a.first, s.Committed)
}
