package attach

import (
	"context"
	"time"
)

// The driver announces a dead connection a moment before it marks it as dead. If its thread is held up in between,
// it drops the replacement without an error, and never announces anything again. So one offer is not enough.

// offerWait bounds how long offerPatiently waits for the driver, and offerPoll is its interval.
const (
	offerWait = 2 * time.Second
	offerPoll = 20 * time.Millisecond
)

// offer passes sockets to the kernel until it has no dead one left to replace, and returns the rest.
func (a *attachment) offer(list sockets) (rest sockets, err error) {
	for ; len(list) > 0; list = list[1:] {
		if taken, err := a.kernel.reconfigure(a.config(), list[0]); !taken {
			return list, err
		}
	}
	return nil, nil
}

// offerPatiently repeats an offer until the kernel takes a socket. It needs a device with a timeout, since only
// then can it tell.
func (a *attachment) offerPatiently(ctx context.Context, list sockets) (rest sockets, err error) {
	for end := time.Now().Add(offerWait); ; {
		rest, err = a.offer(list)
		if err != nil || len(rest) < len(list) || time.Now().After(end) || pause(ctx, offerPoll) != nil {
			return rest, err
		}
	}
}

// offerAgain offers the current sockets that the kernel may lack. That is harmless if it has them: it shuts a
// socket down before it replaces it, so an open one never gets a second place. checkOwned finds the cause of an
// error.
func (a *attachment) offerAgain() {
	switch {
	case a.sockets.hungUp():
	case a.resendOnly:
		_, _ = a.offer(a.sockets)
	default:
		a.spare, _ = a.offer(a.spare)
	}
}
