package clock

import "context"

// Signal wakes the goroutine that waits on c, or will wait next. It never blocks, so c needs a capacity of 1.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// IsClosed reports whether c is closed, without blocking. It works only for a channel on which no value is ever sent.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Take acquires a slot of a semaphore, which is a channel with one element of capacity per slot. It waits until a slot
// is free or ctx ends. The caller releases the slot by receiving from the channel.
func Take(ctx context.Context, turns chan<- struct{}) error {
	select {
	case turns <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
