package audit

import (
	"context"
	"maps"
	"net"
	"slices"
	"time"

	"golang.org/x/time/rate"
)

// Comes from: a refusal or a takeover. Does: lets each sender have a burst of entries, and only counts the further ones.
// Goes to: the queue in trail.go.

const (
	// senderBurst and senderRate, in entries a second, bound the entries of one sender.
	senderBurst = 500
	senderRate  = 1
	// sendersMax bounds the senders that have a bound of their own. All further senders share one.
	sendersMax = 256
	// omittedEvery is how long the newest omitted entry of a sender waits, before it is recorded with the count.
	omittedEvery = 10 * time.Second
)

// flood holds the recent senders.
type flood map[string]*sender

type sender struct {
	limit   *rate.Limiter
	omitted int
	newest  *Entry // the newest of the omitted entries
}

// of returns the sender of e. A sender's port does not count, because each connection has another.
func (f flood) of(e *Entry, now time.Time) *sender {
	host, _, _ := net.SplitHostPort(e.Actor.From) // "" if the sender has no address
	key := string(e.Outcome) + " " + e.Actor.Kind + " " + e.Actor.Name + " " + host
	if e.Actor.Kind == "client" && len(e.Volumes) > 0 { // a client of NBD may choose a new name for each takeover
		key = string(e.Outcome) + " client of " + e.Volumes[0].Name
	}
	if f[key] == nil && len(f) >= sendersMax {
		maps.DeleteFunc(f, func(_ string, s *sender) bool { return s.omitted == 0 && s.limit.TokensAt(now) >= senderBurst })
	}
	if f[key] == nil && len(f) >= sendersMax {
		key = string(e.Outcome)
	}
	if f[key] == nil {
		f[key] = &sender{limit: rate.NewLimiter(senderRate, senderBurst)}
	}
	return f[key]
}

// admitLocked reports whether e may be recorded now. Otherwise it counts e as omitted.
func (t *Trail) admitLocked(e *Entry) bool {
	if t.flood == nil {
		t.flood = flood{}
	}
	now := time.Now()
	s := t.flood.of(e, now)
	if s.limit.AllowN(now, 1) {
		return true
	}
	s.omitted++
	s.newest = e
	t.floodJob.WakeIn(omittedEvery)
	return false
}

// recordOmitted is the step of floodJob. It records the newest omitted entry of each sender, with the count of the others.
func (t *Trail) recordOmitted(context.Context) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(t.flood)) {
		if s := t.flood[key]; s.omitted > 0 {
			s.newest.Omitted = s.omitted - 1
			t.enqueueEntryLocked(s.newest)
			s.omitted = 0
			s.newest = nil
		}
	}
	return nil
}
