package overcommit

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: create, clone, resize, restore and member add. Does: asks the servers of the copies to reserve the space.
// Goes to: their reservation ledgers.

// Error is a refusal because of a disk's overcommit limit, or its lack of space for a new member's data.
type Error struct{ Text string }

func (e *Error) Error() string { return e.Text }

// Reservation is the space that servers have reserved for one command. The zero Reservation is empty.
type Reservation struct {
	// Warning names a disk that is promised much more than its size, or is "".
	Warning string

	guard  *Guard
	ticket uint64
	at     []record.ServerID
}

// Promise asks each of the servers to reserve space for p, or returns an *Error. With dryRun it reserves nothing. A
// server that cannot be asked counts as consenting: it is absent, and gets its copy as it would by healing.
//
// All commands ask the servers one by one and in the same order. Otherwise two commands could each take the last space
// of a different server, and both fail.
func (g *Guard) Promise(ctx context.Context, p Promise, servers []record.ServerID, dryRun bool) (Reservation, error) {
	b := Reservation{guard: g, ticket: rand.Uint64()}
	step := reserveRoute
	if dryRun {
		step = tryRoute
	}
	for _, id := range slices.SortedFunc(slices.Values(servers), record.ServerID.Compare) {
		a, err := step.Within(g.Timeout).Call(ctx, g.Relay, id, request{b.ticket, p})
		// After a timeout, the server may have reserved the space without answering.
		if a.Reserved || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
			b.at = append(b.at, id)
		}
		if err = ctx.Err(); a.Refusal != "" {
			err = &Error{a.Refusal}
		}
		if err != nil {
			b.send(ctx, dropRoute)
			return Reservation{}, err
		}
		b.Warning = cmp.Or(b.Warning, a.Warning)
	}
	return b, nil
}

// End ends the reservation. err is the command's result. Only a refusal frees the space at once, because after any
// other error the volume may still grow.
func (b Reservation) End(ctx context.Context, err error) {
	if client.IsRefusal(err) {
		b.send(ctx, dropRoute)
	} else {
		b.send(ctx, keepRoute)
	}
}

func (b Reservation) send(ctx context.Context, step relay.Route[request, relay.None]) {
	if len(b.at) > 0 { // errors are ignored, because the reservation expires by itself
		step.Within(b.guard.Timeout).All(context.WithoutCancel(ctx), b.guard.Relay, b.at, request{Ticket: b.ticket})
	}
}
