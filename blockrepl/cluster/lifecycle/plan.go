package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the dry runs of remove, rename and undelete. Does: makes the checks of those commands on this server,
// without taking a name or a lock. Goes to: their reports.

// Override names the checks that a removal skips.
type Override struct {
	Clients  bool `json:"clients,omitempty"`  // that none is attached
	Majority bool `json:"majority,omitempty"` // that enough servers answer
	Loss     bool `json:"-"`                  // that the volume does not need a former copy
}

// Forced skips all checks.
var Forced = Override{Clients: true, Majority: true, Loss: true}

func (l *Volumes) checkMajority(skip bool) error {
	if skip {
		return nil
	}
	return l.Directory.CheckMajority()
}

// PlanRemove returns the refusal of Remove or, if copy is set, of RemoveCopy. id may be zero.
func (l *Volumes) PlanRemove(ctx context.Context, name string, id record.VolumeID, copy bool, skip Override) (kept bool, err error) {
	if e, ok := l.lastRemoved(name); ok && isAside(name) && id.IsZero() {
		return false, l.checkDiscard(ctx, &e, skip.Loss)
	}
	if id.IsZero() && !copy {
		if id, err = l.toRemove(ctx, name, skip.Majority); err != nil {
			return false, err
		}
	}
	v := l.Server.Volume(name)
	if !id.IsZero() {
		v = l.Server.ByID(id)
	}
	switch {
	case copy && v != nil:
		return true, l.checkCopy(ctx, v, skip.Clients)
	case copy && l.hasFormerCopy(name):
		return true, nil
	case copy, id.IsZero() && v == nil:
		return false, fmt.Errorf("%w: server %s has no volume %q", ErrNotFound, l.ID, name)
	case id.IsZero(): // it awaits its creation, so no client can have opened it
		return false, nil
	}
	at, d := l.locateForCommand(ctx, id.String(), id), l.latest(id)
	if d.ID.IsZero() || d.State != directory.Living && !d.Pending {
		return false, l.errNoLonger(id)
	}
	return true, l.unused(ctx, &d, &at, skip)
}

// PlanRename returns the refusal of Rename. id may be zero.
func (l *Volumes) PlanRename(ctx context.Context, name string, id record.VolumeID, to string, force bool) (err error) {
	if id.IsZero() {
		if id, err = l.Identify(ctx, name); err != nil {
			return err
		}
	}
	if id.IsZero() {
		return l.errBlank(name)
	}
	at, d := l.locateForCommand(ctx, id.String(), id), l.latest(id)
	err = l.mayRename(ctx, &d, &at, &order{subject: subject{datadir.Entry{UUID: id}}, To: to, Force: force})
	if err == nil && !slices.Contains(d.Also, to) {
		err = l.Available(ctx, to)
	}
	return cmp.Or(err, l.checkMajority(force))
}

// PlanRestore returns the refusal of Restore.
func (l *Volumes) PlanRestore(ctx context.Context, name string, force bool) (plain string, err error) {
	plain, _, _ = strings.Cut(name, "~")
	e, err := l.toRestore(ctx, name)
	if err != nil {
		return plain, err
	}
	if v := l.Server.Volume(e.Name); v == nil || !v.ID().IsZero() { // a table's unfinished volume would give way
		_, _, misplaced := l.placeOfRestored(e)
		err = adviseRename(cmp.Or(l.Available(ctx, e.Name), misplaced), e.Name)
	}
	return plain, cmp.Or(err, l.checkMajority(force))
}
