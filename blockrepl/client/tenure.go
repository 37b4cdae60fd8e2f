package client

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// Comes from: a Disk, or `blockrepl attach`, that needs a connection. Does: chooses the fencing token and the options of
// the export, and judges the server's answer. It does no I/O. Goes to: the caller's function, which negotiates.
//
// A tenure is one writer's use of a volume, over all its connections. A client resends its unanswered writes on each
// new connection, so it must never get a new connection after it has lost the volume:
//
//   - Only the first connection asks for a takeover. The server commits the takeover before it answers.
//   - That answer names the generation (a sequence number) at which the client begins, and each later connection
//     repeats it. A server refuses such a connection, or its first write, if another client has attached since.
//   - All tokens of one tenure end in the same random bits, by which a server tells the client from another client
//     with the same name.
//
// A saved tenure may lack its generation. The client then first asks whether its last token is still the newest. Its
// tokens also grow more slowly than the clock, so that they stay below those of a later client with the same name.

// tokenStep is the distance between successive fencing tokens of one Tenure. The bits below tokenStep are a random tag
// that identifies the Tenure; package writers compares the same bits.
const tokenStep = 1 << 24

// sinceUnknown is sent as ExportName.Since if no server has told the client its generation. With this value the client
// is fenced only from its first write on.
const sinceUnknown = math.MaxInt64

// clockSlack is how far a token, which is a timestamp, may be ahead of the clock before the client warns of a wrong
// clock. Some slack is needed because tokens are rounded up.
const clockSlack = time.Second

// Tenure is one writer's use of a volume, over all its connections. It is not safe for concurrent use.
type Tenure struct {
	// Warn, if set, is called with a warning when a clock was wrong.
	Warn func(text string)

	takeover  bool
	tag       uint64
	token     uint64 // the token of the last attempt to connect
	good      uint64 // the highest token that a server is known to have accepted, or 0
	since     uint64 // the value for ExportName.Since; 0 unless the server named it on the first connection
	connected bool   // a server has accepted this process as a writer
	// inherited is set if an earlier process began the tenure. untagged is set if that process saved no state, so that
	// its tokens are unknown.
	inherited, untagged bool
	lost                error // set once the client has lost the volume; Connect then always returns it
}

// NewTenure returns the tenure of a client that has not opened the volume yet.
func NewTenure(takeover bool) *Tenure {
	return &Tenure{takeover: takeover, tag: rand.Uint64N(tokenStep)}
}

// tenureFormat is the text form in which Save stores a Tenure. The 1 is the format's version.
const tenureFormat = "tenure 1 token %d since %d"

// Save returns a text from which InheritTenure can continue t in another process. The text stays valid after later
// connections.
func (t *Tenure) Save() string { return fmt.Sprintf(tenureFormat, t.token, t.since) }

// InheritTenure continues the tenure of an earlier process, whose unanswered writes are still to be resent. It never
// takes the volume over. If saved does not come from Save, the tenure begins with this process's first write.
func InheritTenure(saved string) *Tenure {
	t := NewTenure(false)
	t.inherited = true
	if _, err := fmt.Sscanf(saved, tenureFormat, &t.token, &t.since); err != nil {
		t.token = 0
		t.since = 0
		t.untagged = true
		return t
	}
	t.tag = t.token % tokenStep
	t.good = t.token
	return t
}

// Token returns the token of the last attempt to connect.
func (t *Tenure) Token() uint64 { return t.token }

// SameTenure reports whether two fencing tokens come from one Tenure.
func SameTenure(a, b uint64) bool { return a%tokenStep == b%tokenStep }

// begun reports whether this or an earlier process has been admitted as a writer, and so may have writes to resend.
func (t *Tenure) begun() bool { return t.connected || t.inherited }

// above returns the tenure's lowest token that is higher than n.
func (t *Tenure) above(n uint64) uint64 {
	token := n - n%tokenStep + t.tag
	if token <= n {
		token += tokenStep
	}
	return token
}

// Connect makes one attempt to connect to a server, for which it may call open twice. open must first query
// the export named probe, unless probe is "", and then open the export name. It must return the server's refusal of
// either step. An error of Connect that wraps ErrLost is final.
func (t *Tenure) Connect(name ExportName, now time.Time, open func(probe string, name ExportName) (nbdclient.Export, error)) error {
	if t.lost != nil {
		return t.lost
	}
	if !t.begun() { // take a new tag, because an earlier attempt may have attached unnoticed, and lost the volume since
		t.tag = rand.Uint64N(tokenStep)
	}
	t.token = t.above(t.token)
	if !t.connected {
		t.token = max(t.token, t.above(uint64(now.UnixNano())))
	}
	for raised := false; ; {
		export, err := open(t.names(name))
		no, refused := errors.AsType[*nbdclient.Refusal](err)
		if refused && no.Kind == nbdclient.NotPermitted {
			if why := ReadTokenRefusal(no.Text); why != nil {
				err = why
			}
		}
		_, outdated := errors.AsType[*OldTokenError](err)
		switch {
		case err == nil:
			t.admitted(name, export)
			return nil
		case outdated && t.raise(err, now):
			if raised {
				return err
			}
			raised = true
		case outdated && t.begun():
			t.lost = lostError{err}
			return t.lost
		default:
			return err
		}
	}
}

// names returns name with the tenure's token and options. If the generation is unknown, names also
// returns a probe: an export name to query first, which tests whether the last accepted token is still the newest.
func (t *Tenure) names(name ExportName) (probe string, _ ExportName) {
	if name.ReadOnly {
		name.Token = t.token
		return "", name
	}
	if t.good != 0 && t.since == 0 {
		name.Token = t.good
		probe = name.String()
	}
	name.Token, name.Takeover = t.token, t.takeover && !t.begun()
	if t.begun() {
		name.Since = cmp.Or(t.since, sinceUnknown)
	} else {
		name.Begin = true
	}
	return probe, name
}

// Sibling returns the export name for an additional connection that shares the token of the first. name and first are
// the export name of the first connection and the server's answer to it.
func Sibling(name ExportName, first nbdclient.Export) ExportName {
	if since := sinceOf(first); since != 0 {
		name.Begin = false
		name.Takeover = false
		name.Since = since
	}
	return name
}

// admitted records that a server has accepted the connection and its token. It records nothing for a read-only
// connection, because a writer that is offered the volume read-only has not acquired it.
func (t *Tenure) admitted(name ExportName, export nbdclient.Export) {
	if name.ReadOnly || export.ReadOnly() {
		return
	}
	if !t.begun() {
		t.since = sinceOf(export)
	}
	t.good = t.token
	t.connected = true
}

// raise moves t.token above the newer token that a server has reported in a refusal, and reports whether it did. A
// client that has not connected yet may do so, because it is the newest client of its name. A process that continues a
// tenure may only exceed that tenure's own tokens.
func (t *Tenure) raise(refusal error, now time.Time) bool {
	old, _ := errors.AsType[*OldTokenError](refusal)
	_, taken := errors.AsType[*TakenError](refusal)
	token, ok := old.Raised(now)
	switch {
	case !ok:
		return false
	// The newer token is this tenure's own: the earlier process's connection may still be writing.
	case t.inherited && !taken && old.Newest%tokenStep == t.tag:
		token = old.Newest
		t.good = old.Newest
	case t.connected, t.inherited && (taken || !t.untagged):
		return false
	case old.Newest < uint64(now.Add(clockSlack).UnixNano()):
		token = old.Newest
	default:
		t.warn(fmt.Sprintf("a client of this name has written with a token from the future (%s), so a clock was ahead; a higher token is used",
			FormatTime(time.Unix(0, int64(old.Newest)))))
	}
	t.token = max(t.token, t.above(token))
	return true
}

func (t *Tenure) warn(text string) {
	if t.Warn != nil {
		t.Warn(text)
	}
}

// sinceOf returns the number after SinceText in an export's description, or 0.
func sinceOf(export nbdclient.Export) uint64 {
	_, number, _ := strings.CutLast(export.Description, SinceText)
	since, err := strconv.ParseUint(number, 10, 64)
	if err != nil {
		return 0
	}
	return since
}

// lostError is the error with which a writer permanently loses its volume. It wraps the server's refusal.
type lostError struct{ refusal error }

// Error names the client that has the volume now, or had it meanwhile.
func (e lostError) Error() string {
	if taken, ok := errors.AsType[*TakenError](e.refusal); ok && taken.By != "" {
		return taken.Error()
	}
	return fmt.Sprintf("another client of this name attached the volume later, or it was rolled back (%v)", e.refusal)
}

// Unwrap returns ErrLost, and ErrHeld or ErrReplaced.
func (e lostError) Unwrap() []error {
	if taken, ok := errors.AsType[*TakenError](e.refusal); ok && taken.By != "" {
		return []error{ErrLost, ErrHeld, e.refusal}
	}
	return []error{ErrLost, ErrReplaced, e.refusal}
}
