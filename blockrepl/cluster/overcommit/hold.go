package overcommit

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: create, clone, resize, restore and member add. Does: has the servers of the copies hold the promise.
// Goes to: their books.

// Error is a refusal because of a disk's overcommit limit, or its lack of space for a new member's data.
type Error struct{ Text string }

func (e *Error) Error() string { return e.Text }

// Hold is a promise that servers hold for a command. The zero Hold holds nothing.
type Hold struct {
	// Warning names a disk that is promised much more than its size, or is "".
	Warning string

	guard  *Guard
	ticket uint64
	at     []record.ServerID
}

// Hold has each of the servers hold the promise, or returns an *Error. With dryRun it only asks. A server that
// cannot be asked counts as consenting: it is absent, and gets its copy as it would by healing.
//
// All commands ask the servers one by one and in the same order. Otherwise two commands could each take the last space
// of a different server, and both fail.
func (g *Guard) Hold(ctx context.Context, p Promise, servers []record.ServerID, dryRun bool) (Hold, error) {
	h := Hold{guard: g, ticket: g.tickets.Add(1)}
	step := holdRoute
	if dryRun {
		step = tryRoute
	}
	for _, id := range slices.SortedFunc(slices.Values(servers), func(a, b record.ServerID) int { return strings.Compare(a.String(), b.String()) }) {
		a, err := step.Within(g.Timeout).Call(ctx, g.Relay, id, request{h.ticket, p})
		if a.Held || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) { // it may hold it without having answered
			h.at = append(h.at, id)
		}
		if err = ctx.Err(); a.Refusal != "" {
			err = &Error{a.Refusal}
		}
		if err != nil {
			h.End(ctx, err)
			return Hold{}, err
		}
		h.Warning = cmp.Or(h.Warning, a.Warning)
	}
	return h, nil
}

// End ends the hold. err is the command's result.
func (h Hold) End(ctx context.Context, err error) {
	step := keepRoute
	if err != nil {
		step = dropRoute
	}
	if len(h.at) > 0 { // a hold expires where this fails
		step.Within(h.guard.Timeout).All(context.WithoutCancel(ctx), h.guard.Relay, h.at, request{Ticket: h.ticket})
	}
}
