package trust

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: this host's clock, and those of the peers. Does: finds the time that most servers agree on, and carries
// it forward on the monotonic clock. Goes to: whatever the server dates, such as records, snapshots and events; the
// status; and revocations.

const (
	// clockWait is how long to wait for the peers to report their clocks. It therefore also bounds the error of a
	// reading.
	clockWait = time.Second
	// clockTolerance is the smallest difference at which two clocks count as disagreeing.
	clockTolerance = 2 * time.Second
	// clocksValid is how long a comparison of the servers' clocks is used. A jump of this host's clock or a new link
	// causes an earlier comparison.
	clocksValid = time.Minute
	// clocksRetry replaces clocksValid if a linked peer did not report its clock, and no majority of the other clocks
	// agreed.
	clocksRetry = 5 * time.Second
)

// clockRoute asks a peer for the time of its host.
var clockRoute = relay.Route[relay.None, time.Time]{Path: "/peer/clock"}

// ClockOptions configures Clocks, and the Guard that uses them.
type ClockOptions struct {
	ID    record.ServerID
	Jobs  *jobs.Runner
	Relay *relay.Relay
	Peers func() directory.View // the other servers
	Wall  func() time.Time      // this host's wall clock, which TLS uses too
	Clock func() time.Duration  // monotonic
	Emit  func(client.StateChange)
}

// Clocks provides the time on which most servers agree, so that a single wrong clock causes no wrong timestamps. It is
// safe for concurrent use.
type Clocks struct {
	opt  ClockOptions
	last atomic.Pointer[comparison] // nil before the first comparison
	job  *jobs.Job

	mu    sync.Mutex // guards wrong and the writers of last
	wrong bool       // the last event said that this host's clock is wrong
}

// comparison is an immutable reading of all clocks, as of one instant.
type comparison struct {
	at, until time.Duration // when it was made and when it expires, on the monotonic clock
	own       time.Time
	others    map[record.ServerID]time.Time
	silent    bool // a linked peer did not answer

	now       time.Time // the cluster's time
	majority  bool      // most clocks, and at least two, agree with the field now
	confirmed bool      // the field now stems from a majority, in this comparison or an earlier one
}

// NewClocks returns a Clocks. It reports this host's time until it has first compared the servers' clocks.
func NewClocks(o ClockOptions) *Clocks {
	c := &Clocks{opt: o}
	clockRoute.Serve(o.Relay, func(context.Context, relay.None) (time.Time, error) { return o.Wall(), nil })
	c.job = o.Jobs.Add(jobs.Kind{Name: "compare clocks", Routine: true}, func(ctx context.Context) error {
		c.compare(ctx)
		return nil
	})
	return c
}

// Now returns the cluster's time without blocking. That is this host's time, unless the other servers contradict it. A
// jump of this host's clock takes effect only after the other servers have been asked for their clocks.
func (c *Clocks) Now() time.Time {
	own := c.opt.Wall()
	last := c.last.Load()
	if last == nil {
		return own
	}
	at := c.opt.Clock()
	if at >= last.until || last.jumped(own, at) {
		c.Recheck()
	}
	if now := last.now.Add(at - last.at); last.confirmed && !agree(own, now) {
		return now
	}
	return own
}

// Recheck requests a new comparison of the servers' clocks. It does not block.
func (c *Clocks) Recheck() { c.job.Wake() }

// Offset says how far a server's clock is off.
type Offset struct {
	Ahead time.Duration // negative if it is behind
	// Of is the server to whose clock Ahead is relative. It is zero if a majority of the clocks agrees on the time.
	// Otherwise it is this server, whose own clock may be the wrong one.
	Of record.ServerID
}

// Offsets compares the clocks now, and returns those that are off.
func (c *Clocks) Offsets(ctx context.Context) map[record.ServerID]Offset {
	return c.offsetsIn(c.compare(ctx))
}

// LastOffsets is like Offsets, but uses the last comparison and does not block. It requests a new one if that is too old.
func (c *Clocks) LastOffsets() map[record.ServerID]Offset {
	last := c.last.Load()
	if last == nil || c.opt.Clock() >= last.until {
		c.Recheck()
	}
	if last == nil {
		return nil
	}
	return c.offsetsIn(last)
}

func (c *Clocks) offsetsIn(r *comparison) map[record.ServerID]Offset {
	right := r.now
	of := record.ServerID{}
	if !r.majority {
		right = r.own
		of = c.opt.ID
	}
	all := maps.Clone(r.others)
	all[c.opt.ID] = r.own
	off := map[record.ServerID]Offset{}
	for id, t := range all {
		if !agree(t, right) {
			off[id] = Offset{t.Sub(right), of}
		}
	}
	return off
}

// String words the offset for a sentence that begins with "its clock is".
func (o Offset) String() string {
	const day = 24 * time.Hour
	d := o.Ahead.Abs().Round(time.Second)
	amount := d.String()
	side := "ahead of"
	if d >= 2*day {
		amount = fmt.Sprintf("%d days", d.Round(day)/day)
	}
	if o.Ahead < 0 {
		side = "behind"
	}
	if o.Of.IsZero() {
		return fmt.Sprintf("%s %s the other servers", amount, side)
	}
	return fmt.Sprintf("%s %s that of server %s", amount, side, o.Of)
}

// compare reads all servers' clocks, and stores the result unless a newer comparison is stored already. It emits an
// event when this host's clock becomes wrong, or right again.
func (c *Clocks) compare(ctx context.Context) *comparison {
	r := c.read(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.last.Load()
	r.decide(last)
	if last != nil && last.at > r.at || ctx.Err() != nil {
		return r
	}
	c.last.Store(r)
	if wrong := !agree(r.own, r.now); wrong != c.wrong {
		c.wrong = wrong
		c.opt.Emit(clockEvent(wrong, r.own.Sub(r.now)))
	}
	return r
}

func clockEvent(wrong bool, ahead time.Duration) client.StateChange {
	if !wrong {
		return client.StateChange{Kind: client.EventClockRight, Text: "the server uses the clock of its host again"}
	}
	return client.StateChange{Kind: client.EventClockWrong, Warn: true, Args: map[string]string{"ahead_seconds": fmt.Sprintf("%.0f", ahead.Seconds())},
		Text: fmt.Sprintf("the clock of this host is %v; the server uses the time of the other servers", Offset{Ahead: ahead})}
}

// read asks the linked peers for their clocks. A peer that does not answer in time is left out.
func (c *Clocks) read(ctx context.Context) *comparison {
	ctx, cancel := context.WithTimeout(ctx, clockWait)
	defer cancel()
	type answer struct {
		wall time.Time
		at   time.Duration
	}
	linked := c.opt.Peers().Where(directory.Seen.Linked)
	answers := relay.AskAll(ctx, linked, func(ctx context.Context, id record.ServerID) (answer, error) {
		asked := c.opt.Clock()
		wall, err := clockRoute.Call(ctx, c.opt.Relay, id, relay.None{})
		took := c.opt.Clock() - asked
		if err == nil && took > clockWait { // this process may have been paused
			err = context.DeadlineExceeded
		}
		return answer{wall, asked + took/2}, err
	}).Answers()
	r := &comparison{at: c.opt.Clock(), own: c.opt.Wall().Round(0), others: map[record.ServerID]time.Time{}, silent: len(answers) < len(linked)}
	for id, a := range answers {
		r.others[id] = a.wall.Round(0).Add(r.at - a.at)
	}
	return r
}

// decide sets r.now to the cluster's time. If no majority of the clocks agrees, it carries forward the time that an
// earlier majority agreed on. It falls back on this host's clock if there was no such majority, or if this host's clock
// has jumped and no clock shows the carried time.
func (r *comparison) decide(last *comparison) {
	others := slices.Collect(maps.Values(r.others))
	r.now, r.majority = agreedTime(r.own, others, clockTolerance)
	r.majority = r.majority && len(others) > 0
	r.confirmed = r.majority
	r.until = r.at + clocksValid
	if r.majority {
		return
	}
	if r.silent {
		r.until = r.at + clocksRetry
	}
	r.now = r.own
	if last == nil || !last.confirmed {
		return
	}
	carried := last.now.Add(r.at - last.at)
	supports := func(t time.Time) bool { return agree(t, carried) }
	if !last.jumped(r.own, r.at) || supports(r.own) || slices.ContainsFunc(others, supports) {
		r.now = carried
		r.confirmed = true
	}
}

// jumped reports whether this host's wall clock was set since comparison r, judging by the monotonic clock.
func (r *comparison) jumped(own time.Time, at time.Duration) bool {
	return !agree(own, r.own.Add(at-r.at))
}

func agree(a, b time.Time) bool { return a.Sub(b).Abs() < clockTolerance }

// agreedTime returns own if that is near the median of all clocks, and otherwise the median. Of two middle clocks it
// takes the later, because a revocation with the later time covers more certificates. agreed is set if most clocks are
// near the median.
func agreedTime(own time.Time, others []time.Time, tolerance time.Duration) (now time.Time, agreed bool) {
	all := slices.SortedFunc(slices.Values(append(slices.Clone(others), own)), time.Time.Compare)
	now = all[len(all)/2]
	near := 0
	for _, t := range all {
		if t.Sub(now).Abs() < tolerance {
			near++
		}
	}
	if own.Sub(now).Abs() < tolerance {
		now = own
	}
	return now, 2*near > len(all)
}
