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
	// clockWait bounds the question for the peers' clocks, and so the error of an answer.
	clockWait = time.Second
	// clockTolerance is the difference from which two clocks disagree.
	clockTolerance = 2 * time.Second
	// clocksValid is how long a comparison is used. A jump of this host's clock or a new link ends it earlier.
	clocksValid = time.Minute
	// clocksRetry replaces clocksValid if a linked peer did not answer, and the others made no majority.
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
	Wall  func() time.Time      // this host's clock, by which TLS goes
	Clock func() time.Duration  // monotonic
	Emit  func(client.StateChange)
}

// Clocks provides the cluster's time, so that one wrong clock dates nothing. It is safe for concurrent use.
type Clocks struct {
	opt  ClockOptions
	last atomic.Pointer[comparison] // nil before the first
	job  *jobs.Job

	mu    sync.Mutex // guards wrong and the writers of last
	wrong bool       // the last event said that this host's clock is wrong
}

// comparison is an immutable reading of all clocks, as of one instant.
type comparison struct {
	at, until time.Duration // on the monotonic clock
	own       time.Time
	others    map[record.ServerID]time.Time
	silent    bool // a linked peer did not answer

	now       time.Time // the cluster's time
	majority  bool      // most clocks, and at least two, show now
	confirmed bool      // now comes from a majority, of this comparison or an earlier one
}

// NewClocks returns a Clocks. It follows this host's clock until it has compared.
func NewClocks(o ClockOptions) *Clocks {
	c := &Clocks{opt: o}
	clockRoute.Serve(o.Relay, func(context.Context, relay.None) (time.Time, error) { return o.Wall(), nil })
	c.job = o.Jobs.Add(jobs.Kind{Name: "compare clocks", Routine: true}, func(ctx context.Context) error {
		c.compare(ctx)
		return nil
	})
	return c
}

// Now returns the cluster's time without blocking. That is this host's time, unless the other servers contradict it.
// A jump of this host's clock counts only after they were asked.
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

// Recheck requests a comparison. It does not block.
func (c *Clocks) Recheck() { c.job.Wake() }

// Offset says how far a server's clock is off.
type Offset struct {
	Ahead time.Duration // negative if it is behind
	// Of is zero if a majority contradicts the clock. Otherwise Ahead is relative to this server, which may be the wrong one.
	Of record.ServerID
}

// Offsets compares the clocks now, and returns those that are off.
func (c *Clocks) Offsets(ctx context.Context) map[record.ServerID]Offset {
	r := c.compare(ctx)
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

// compare reads the clocks and adopts the result.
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
		Text: fmt.Sprintf("the clock of this host is %v; the server uses their time", Offset{Ahead: ahead})}
}

// read asks the linked peers for their clocks. A silent one has no say.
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

// decide finds the cluster's time. Without a majority it continues the time that the last one agreed on, unless this
// host's clock has jumped and no peer shows that time either.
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

// jumped reports whether this host's clock was set since r.
func (r *comparison) jumped(own time.Time, at time.Duration) bool {
	return !agree(own, r.own.Add(at-r.at))
}

func agree(a, b time.Time) bool { return a.Sub(b).Abs() < clockTolerance }

// agreedTime returns own if that is near the median of all clocks, and otherwise the median. Of two middle clocks it
// takes the later, which revokes more. agreed is set if most clocks are near the median.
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
