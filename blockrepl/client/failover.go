package client

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Bounds of looking for a server.
const (
	pauseFirst = 50 * time.Millisecond // after a round over all servers, doubled with each
	pauseMost  = 2 * time.Second       // so a server that is back is found at most this late
	// doublings bounds how patience grows, to eight times Opener.Silence: still less than a server lets
	// a request wait.
	doublings = 3
	// What all servers say must last, before it counts: one that lags behind speaks of what was. For
	// a disk that is open longer, since its callers have writes under way.
	refusedOpening = 2 * time.Second
	refusedOpen    = 10 * time.Second
)

// errSilent ends a connection to a server that does not answer and does not close it either.
var errSilent = errors.New("no answer")

// refusedError is an answer that will be the same the next time.
type refusedError struct {
	error
	opening bool // counts before the disk was open only: later it is no reason to lose writes
}

// Unwrap gives the answer.
func (e refusedError) Unwrap() error { return e.error }

// course decides at which server a disk is attached next, how long that one may be silent, and when
// their refusals are final. It has no clock, randomness or I/O.
type course struct {
	servers []Addr
	silence time.Duration

	at      int       // the server in use, or to try next
	prefer  Addr      // tried after that one, since it serves; "": the one that follows
	why     []error   // for each server why it did not serve, when it was tried last
	serving bool      // the one in use has let the disk in
	open    bool      // one has
	tried   int       // servers in vain, since the last answer to a request
	silent  int       // of them without a word, since the last that let the disk in
	refused time.Time // since when they refuse; zero: they do not
}

func newCourse(servers []Addr, at int, silence time.Duration) course {
	return course{servers: servers, silence: silence, at: at, why: make([]error, len(servers))}
}

// server is the one in use, or to try next.
func (c *course) server() Addr { return c.servers[c.at] }

// patience is how long the server may take to let the disk in. It grows while all are silent: then the
// network is slow, and to begin anew again and again would help nobody.
func (c *course) patience() time.Duration { return grown(c.silence, c.silent) }

// grown doubles a patience for each time that it was not enough.
func grown(patience time.Duration, times int) time.Duration { return patience << min(times, doublings) }

// attached notes that the server in use has let the disk in.
func (c *course) attached() {
	c.open, c.serving, c.silent, c.refused = true, true, 0, time.Time{}
}

// answered notes an answer to a request.
func (c *course) answered() { c.tried = 0 }

// lost notes why the server in use does not serve, and goes to the next one, after a pause. A final
// error ends the search. Jitter is from 0 to 1.
func (c *course) lost(now time.Time, why error, jitter float64) (pause time.Duration, final error) {
	if errors.Is(why, errSilent) && !c.serving {
		c.silent++
	}
	c.serving, c.why[c.at] = false, fmt.Errorf("%s: %w", c.server(), why)
	if errors.Is(why, ErrReplaced) {
		return 0, c.why[c.at]
	}
	if i := slices.Index(c.servers, c.prefer); i >= 0 {
		c.at, c.prefer = i, ""
	} else {
		c.at = (c.at + 1) % len(c.servers)
	}
	if c.tried++; c.tried%len(c.servers) != 0 {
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
	pause = min(pauseFirst<<min(c.tried/len(c.servers)-1, 10), pauseMost)
	return pause/2 + time.Duration(jitter*float64(pause/2)), nil
}

// verdict is what the servers agree on, nil when it is worth to go on. That another client holds the
// volume one of them knows; of all else one that is away may think differently.
func (c *course) verdict() error {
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

// reason is why no server serves the volume, nil when one does or none was tried.
func (c *course) reason() error {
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

// reasons are errors in one line.
type reasons []error

// Error joins them.
func (r reasons) Error() string {
	texts := make([]string, len(r))
	for i, err := range r {
		texts[i] = err.Error()
	}
	return strings.Join(texts, "; ")
}

// Unwrap gives all of them.
func (r reasons) Unwrap() []error { return r }
