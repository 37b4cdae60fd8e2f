package client

import (
	"fmt"
	"math"
	"strings"
	"time"
)

// Fencing tokens order a client's connections, and the volume remembers the highest token forever. Tokens come from the
// clock. So a clock that was once ahead would lock the client out until that time arrives, unless the client raises its
// token.

// OldTokenText is the format of the message in which a server rejects an old token and reports the newest.
// NBD has no field for that, so server and client share this format.
const OldTokenText = "token %d is older than %d"

// OldTokenError is the parsed form of OldTokenText.
type OldTokenError struct{ Token, Newest uint64 }

// Error names both tokens and the two possible causes.
func (e *OldTokenError) Error() string {
	return fmt.Sprintf(OldTokenText+", with which a client of this name has written: it was attached later, or a clock was ahead", e.Token, e.Newest)
}

// ReadOldToken parses OldTokenText within a server's message, or returns nil.
func ReadOldToken(text string) *OldTokenError {
	e := &OldTokenError{}
	if i := strings.Index(text, "token "); i >= 0 {
		if n, err := fmt.Sscanf(text[i:], OldTokenText, &e.Token, &e.Newest); n == 2 && err == nil {
			return e
		}
	}
	return nil
}

// TakenText follows OldTokenText in a server's refusal if the client has lost the volume. It names the client that has
// attached since, or "" if that client has the same name.
const TakenText = ", because the volume was taken by %q"

// TakenError is the parsed form of TakenText. It wraps an OldTokenError.
type TakenError struct {
	By  string // the other client's name; "" if it has the same name as this client
	old *OldTokenError
}

// Error names the other client.
func (e *TakenError) Error() string {
	if e.By == "" {
		return "another client has taken the volume"
	}
	return fmt.Sprintf("client %q has attached the volume since", e.By)
}

// Unwrap returns the OldTokenError.
func (e *TakenError) Unwrap() error { return e.old }

// ReadTokenRefusal returns the TakenError or the OldTokenError within a server's message, or nil.
func ReadTokenRefusal(text string) error {
	old := ReadOldToken(text)
	if old == nil {
		return nil
	}
	taken := &TakenError{old: old}
	_, rest, _ := strings.Cut(text, fmt.Sprintf(OldTokenText, old.Token, old.Newest))
	if _, err := fmt.Sscanf(rest, TakenText, &taken.By); err != nil {
		return old
	}
	return taken
}

// tokenRaiseMax is the highest token that Raised will exceed. No clock yields more (the year 2262), and
// raising beyond it could exhaust the tokens.
const tokenRaiseMax = math.MaxInt64

// NextToken returns a token above last and, if the clock is right, above those of all earlier programs.
func NextToken(last uint64, now time.Time) uint64 { return max(last+1, uint64(now.UnixNano())) }

// Raised returns a token above e.Newest, and reports whether such a token may be used. Only a program that has just
// started may use it, because it makes the program the newest client of its name.
func (e *OldTokenError) Raised(now time.Time) (token uint64, ok bool) {
	// Add the current milliseconds rather than one. If two programs saw the same Newest, the later one then
	// outranks all connections of the earlier.
	return e.Newest + uint64(now.UnixMilli()), e.Newest >= e.Token && e.Newest <= tokenRaiseMax
}
