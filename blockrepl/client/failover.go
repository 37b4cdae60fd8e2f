package client

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
)

// Limits of the search for a server.
const (
	pauseFirst = 50 * time.Millisecond // the first pause after all servers have failed; it doubles every round
	pauseMost  = 2 * time.Second       // the longest such pause, and so the longest delay in finding a server that is back
	// doublingsMax is how often a timeout may double. That caps timeouts at eight times Opener.Silence, which is still
	// less than a server's own limit for a request.
	doublingsMax = 3
	// The servers must keep refusing for this long before the client gives up, because a lagging server may answer from
	// stale state. refusedOpening applies during Open. An open disk waits for the longer refusedOpen, because it has
	// writes in flight.
	refusedOpening = 2 * time.Second
	refusedOpen    = 10 * time.Second
)

// errSilent ends a connection to a server that does not answer and does not close it either.
var errSilent = errors.New("no answer")

// refusedError is a refusal that a retry will not change.
type refusedError struct {
	error
	opening bool // final only during Open; an open disk keeps retrying, so as not to lose writes
}

// Unwrap returns the underlying error.
func (e refusedError) Unwrap() error { return e.error }

// failover decides which server a disk tries next, how long to wait for it, and when refusals are final. It
// has no clock, randomness or I/O.
type failover struct {
	servers []Addr
	silence time.Duration

	at      int       // index of the server in use, or of the next to try
	prefer  Addr      // a server known to serve the volume, to try next; "" for round-robin order
	why     []error   // the last error of each server
	serving bool      // the disk is attached to the current server
	open    bool      // the disk has been attached at least once
	tried   int       // failed attempts since the last reply to a request
	silent  int       // attempts that timed out since the last attach
	refused time.Time // when the servers began to refuse, or zero
}

func newFailover(servers []Addr, at int, silence time.Duration) failover {
	return failover{servers: servers, silence: silence, at: at, why: make([]error, len(servers))}
}

// use replaces the list of servers. It keeps the current server even if the new list lacks it, and keeps the last error
// of each server that stays.
func (c *failover) use(servers []Addr) {
	if slices.Equal(servers, c.servers) {
		return
	}
	current := c.server()
	if !slices.Contains(servers, current) {
		servers = append(slices.Clone(servers), current)
	}
	why := make([]error, len(servers))
	for i, a := range servers {
		if old := slices.Index(c.servers, a); old >= 0 {
			why[i] = c.why[old]
		}
	}
	c.servers = servers
	c.why = why
	c.at = slices.Index(servers, current)
}

// server returns the server in use, or the next to try.
func (c *failover) server() Addr { return c.servers[c.at] }

// patience returns the timeout for attaching. It grows while all servers time out, because then the network
// is slow and starting over does not help.
func (c *failover) patience() time.Duration { return doubledTimeout(c.silence, c.silent) }

// doubledTimeout doubles a timeout for each time it has expired.
func doubledTimeout(patience time.Duration, times int) time.Duration {
	return patience << min(times, doublingsMax)
}

// attached records that the current server accepted the disk.
func (c *failover) attached() {
	c.open = true
	c.serving = true
	c.silent = 0
	c.refused = time.Time{}
}

// answered records that a request got its reply, which resets the back-off between attempts.
func (c *failover) answered() { c.tried = 0 }

// lost records why the current server failed and advances to the next. It returns the pause before the next
// attempt, or a final error that ends the search. jitter is between 0 and 1.
func (c *failover) lost(now time.Time, why error, jitter float64) (pause time.Duration, final error) {
	if errors.Is(why, errSilent) && !c.serving {
		c.silent++
	}
	c.why[c.at] = fmt.Errorf("%s: %w", c.server(), why)
	c.serving = false
	if errors.Is(why, ErrLost) || errors.Is(why, ErrReplaced) {
		return 0, c.why[c.at]
	}
	if i := slices.Index(c.servers, c.prefer); i >= 0 {
		c.at = i
		c.prefer = ""
	} else {
		c.at = (c.at + 1) % len(c.servers)
	}
	c.tried++
	if c.tried%len(c.servers) != 0 {
		return 0, nil
	}
	enough := refusedOpening
	if c.open {
		enough = refusedOpen
	}
	switch err := c.verdict(); {
	case err == nil:
		c.refused = time.Time{}
	case c.refused.IsZero():
		c.refused = now
	case now.Sub(c.refused) >= enough:
		return 0, err
	}
	pause = backoff.Between(pauseFirst, pauseMost).After(c.tried / len(c.servers))
	return pause/2 + time.Duration(jitter*float64(pause/2)), nil
}

// verdict returns the refusal that the servers agree on, or nil if a retry may help. One ErrHeld is enough.
// Other refusals must be unanimous, because an unreachable server may disagree.
func (c *failover) verdict() error {
	all := true
	for _, why := range c.why {
		if errors.Is(why, ErrHeld) {
			return why
		}
		var no refusedError
		all = all && errors.As(why, &no) && !(no.opening && c.open)
	}
	if !all {
		return nil
	}
	return c.reason()
}

// reason returns why no server serves the volume, or nil if one does or none was tried.
func (c *failover) reason() error {
	var list reasons
	for _, why := range c.why {
		if why != nil {
			list = append(list, why)
		}
	}
	if c.serving || len(list) == 0 {
		return nil
	}
	return list
}

// reasons is a list of errors that prints on one line.
type reasons []error

// Error joins the errors with semicolons.
func (r reasons) Error() string {
	texts := make([]string, len(r))
	for i, err := range r {
		texts[i] = err.Error()
	}
	return strings.Join(texts, "; ")
}

// Unwrap returns the errors.
func (r reasons) Unwrap() []error { return r }
