package attach

import (
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

// raiseToken jumps above the newest token that a server reported. Only a freshly started process may do so,
// as the newest client of its name. A reconnecting process has been replaced, and its resent requests must
// not overtake its successor's writes.
func (a *attachment) raiseToken(err error) bool {
	old, outdated := errors.AsType[*client.OldTokenError](err)
	if a.admitted || !outdated {
		return false
	}
	token, ok := old.Raised(time.Now())
	if !ok {
		return false
	}
	a.token = token
	fmt.Fprintf(a.Out, "client %s has written with a token from the future (%s), so a clock was ahead; a higher token is used\n",
		a.Client, client.FormatTime(time.Unix(0, int64(old.Newest))))
	return true
}

// errReplaced means that, after this process was admitted, a newer client of the same name wrote to the
// volume or the volume was rolled back.
var errReplaced = errors.New("another client of this name attached the volume later, or it was rolled back")

// exitReplaced yields to the newer client. If both reconnected, they would steal the volume from each other
// forever.
func (a *attachment) exitReplaced(why error) error {
	f := &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("attach: %s lost %s: %w", a.device.path, a.Volume, why)}
	if err := a.detach(); err != nil {
		f.Err = fmt.Errorf("attach: %s lost %s, and requests to it wait: %w", a.device.path, a.Volume, why)
		f.Next = "restart this host; a file system that continues here would destroy what the volume holds now"
	}
	return f
}

// supersededHint returns the advice for a token that cannot be raised.
func (a *attachment) supersededHint() string {
	const other = "attach with another --client and --takeover"
	if a.device.attached() { // umount would block too
		return fmt.Sprintf("requests to %s wait for good: restart this host, then %s", a.device.path, other)
	}
	return "end the use of " + a.Volume + " by that client, then " + other
}
