package iscsi

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
)

// auditInterval is how often the recorder looks for changes that no initiator has made, such as those of targetcli.
const auditInterval = time.Second

var errUnrecorded = errors.New("the kernel enforces other persistent reservations than it has reported")

// recorder keeps the State equal to the reservations that LIO enforces.
//
// Whoever reads or changes the reservations must have the turn. So the last version of LIO's file is the newest, and
// nobody reads a change that is not stored. Configfs serves only as a check, because it cuts a long list short.
type recorder struct {
	serial  string
	state   gateway.State
	written func() ([]reservations, error) // the new versions of LIO's file
	current func() (view, error)

	turn   chan struct{} // has room for one token, and holds it while somebody has the turn
	stored reservations  // belongs to whoever has the turn
}

func (r *recorder) takeTurn(ctx context.Context) error {
	select {
	case r.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// endTurn stores what has changed during the turn. After an error nobody gets the turn again, and the export must end.
// Unless dismissed is "", it names an initiator whose registrations LIO has dropped without writing its file.
func (r *recorder) endTurn(ctx context.Context, dismissed string) error {
	versions, err := r.written()
	if err != nil {
		return err
	}
	enforced := r.stored
	if len(versions) > 0 {
		enforced = versions[len(versions)-1]
	}
	enforced = enforced.without(func(initiator string) bool { return initiator == dismissed })
	current, err := r.current()
	if err != nil {
		return err
	}
	if !current.shows(enforced) {
		return errUnrecorded
	}
	if !slices.Equal(enforced, r.stored) {
		if err := storeReservations(ctx, r.state, r.serial, enforced); err != nil {
			return err
		}
		r.stored = enforced
	}
	<-r.turn
	return nil
}

// audit returns an error unless the State has the reservations that LIO enforces.
func (r *recorder) audit(ctx context.Context) error {
	if err := r.takeTurn(ctx); err != nil {
		return err
	}
	return r.endTurn(ctx, "")
}

// runAudits returns when ctx ends, or the reservations can no longer be trusted.
func (r *recorder) runAudits(ctx context.Context) error {
	for clock.Sleep(ctx, auditInterval) {
		if err := r.audit(ctx); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}
