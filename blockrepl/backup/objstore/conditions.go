package objstore

import (
	"sync"
	"time"
)

// ConditionRetry is how long a header for conditional writes is omitted after the store has rejected it. The rejection
// expires, because the store may be upgraded, or a proxy may have answered in its place.
const ConditionRetry = time.Hour

// condition remembers whether a store implements one header of conditional writes. A store rejects the header
// only after the upload has begun, so trying it each time would send every object twice.
type condition struct {
	mu      sync.Mutex
	retryAt time.Time // zero unless the store has rejected it
}

// try reports whether the next write should carry the conditional header. After the store has rejected the header, only
// one write per ConditionRetry carries it.
func (c *condition) try(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.retryAt.IsZero() {
		return true
	}
	if now.Before(c.retryAt) {
		return false
	}
	c.retryAt = now.Add(ConditionRetry)
	return true
}

// learn records whether the store implements the conditional header. If it does not, try omits the header for
// ConditionRetry.
func (c *condition) learn(implemented bool, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.retryAt = (time.Time{})
	if !implemented {
		c.retryAt = now.Add(ConditionRetry)
	}
}
