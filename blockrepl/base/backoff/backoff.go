// Package backoff spaces out the attempts at something that keeps failing. It is pure and imports nothing of ours,
// so that the libraries and the state machine can use it too.
package backoff

import "time"

// Policy is a pause that doubles from Min to Max.
type Policy struct{ Min, Max time.Duration }

// Between returns the Policy with those bounds.
func Between(least, most time.Duration) Policy { return Policy{least, most} }

// Next returns the pause before the next attempt, given the previous pause. Pass 0 to get the first pause.
func (p Policy) Next(last time.Duration) time.Duration { return min(max(2*last, p.Min), p.Max) }

// After returns the pause after the given number of consecutive failures. The pause after the first failure is Min.
func (p Policy) After(failures int) time.Duration {
	pause := p.Next(0)
	for n := 1; n < failures && 0 < pause && pause < p.Max; n++ {
		pause = p.Next(pause)
	}
	return pause
}
