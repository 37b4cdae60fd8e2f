package limited

import (
	"errors"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// A door that restarts has the limits of its volumes lifted for a moment (door.AskHurry). A limited door is not
// trusted to do that seldom.

const (
	// restartTakes is the time in which a door asks for all its clients.
	restartTakes = 2 * time.Second
	// A door may restart restartsMax times in a row, and then once in restartEvery.
	restartsMax  = 5
	restartEvery = 10 * time.Minute
)

var errRestarts = errors.New("the door has restarted too often to pass the volume's limits again")

// restarts counts those of one door. It is safe for concurrent use.
type restarts struct {
	left *rate.Limiter

	mu    sync.Mutex
	until time.Time // the end of the last one
}

func newRestarts() *restarts {
	return &restarts{left: rate.NewLimiter(rate.Every(restartEvery), restartsMax)}
}

// allow reports whether the door may restart now.
func (r *restarts) allow() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if !now.Before(r.until) && r.left.AllowN(now, 1) {
		r.until = now.Add(restartTakes)
	}
	return now.Before(r.until)
}
