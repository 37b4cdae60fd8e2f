package clock

import "context"

// Signal wakes the goroutine that waits on c, or will wait next. It never blocks, so c needs a capacity of 1.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// IsClosed reports whether c is closed. Nothing may be sent on it.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Take waits for one of the turns that the capacity of a channel stands for, until ctx ends. A receive returns the turn.
func Take(ctx context.Context, turns chan<- struct{}) error {
	select {
	case turns <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
