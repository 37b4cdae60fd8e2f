package attach

import (
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

// nextToken gives a connection a token above all of this program's, and, while the
// clock is right, of those before it.
func (a *attachment) nextToken() {
	a.token = client.NextToken(a.token, time.Now())
}

// raiseToken takes a token above the one that a server knows. Only a program that was
// just started may: by that it is the newest client of its name. One that merely
// reconnects was replaced, and what its kernel sends again must not pass the writes of the
// one that replaced it.
func (a *attachment) raiseToken(err error) bool {
	var old *client.OldTokenError
	if a.admitted || !errors.As(err, &old) {
		return false
	}
	token, ok := old.Raised(time.Now())
	if !ok {
		return false
	}
	a.token = token
	fmt.Fprintf(a.Out, "client %s has written with a token from the future (%s), so a clock was ahead; a higher token is used\n",
		a.Client, time.Unix(0, int64(old.Newest)).UTC().Format(time.DateTime))
	return true
}

// errReplaced ends a program that was let in before: one of its name attached later, and has written, or the volume
// went back to an earlier state below it.
var errReplaced = errors.New("another client of this name attached the volume later, or it was rolled back")

// exitReplaced ends the program in favour of the newer one: to reconnect would take the volume back from
// it, and it would do the same, again and again.
func (a *attachment) exitReplaced(why error) error {
	f := &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("attach: %s lost %s: %w", a.device.path, a.Volume, why)}
	if err := a.detach(); err != nil {
		f.Err = fmt.Errorf("attach: %s lost %s, and requests to it wait: %w", a.device.path, a.Volume, why)
		f.Next = "restart this host; a file system that goes on here would destroy what the volume holds now"
	}
	return f
}

// supersededHint says what an operator can do about a token that cannot be raised.
func (a *attachment) supersededHint() string {
	const other = "attach with another --client and --takeover"
	if a.device.attached() { // and a umount would wait, too
		return fmt.Sprintf("requests to %s wait for good: restart this host, then %s", a.device.path, other)
	}
	return "end the use of " + a.Volume + " by that client, then " + other
}
