package archive

import (
	"context"
	"log/slog"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
)

// Comes from: a clone that shares its origin's backup, or is about to. Does: protects that clone from release 0.5.0, which
// ignores SameAs. Goes to: the stored description, the origin's pins, and the decision to share.

// UsedByOldRelease reports whether the heartbeats show that a server of release 0.5.0 has ever used the store with a's
// key. Standbys of that release may then follow the archive. They only read, so the archive has no trace of them.
func (a *Archive) UsedByOldRelease(ctx context.Context) (bool, error) {
	beats := NewHeartbeats()
	err := beats.Poll(ctx, a.Store, a.Key, 0)
	return slices.ContainsFunc(beats.current(), func(b *beat) bool { return !b.AlwaysNew }), err
}

// standIn returns the event that ends the stored Terms while a clone has no backup but its origin's. Release 0.5.0 then
// takes the clone for a restored volume without a base. So it keeps the shared state, and restores the clone from it.
//
// If 0.5.0 rewrites the description, it drops SameAs and keeps the event, which then protects the state in every release.
func (d *Description) standIn() (terms.Event, bool) {
	i := slices.IndexFunc(d.Terms, func(e terms.Event) bool { return e.Cause == terms.Cloned })
	if i < 0 || !d.SameAs.Lasts() || d.SameAs.Wrong {
		return terms.Event{}, false
	}
	shared := terms.Origin{Volume: d.SameAs.Origin.Volume, Number: d.SameAs.Origin.Number}
	return terms.Event{Cause: terms.Restored, Time: d.Terms[i].Time.UTC(), Origin: shared}, true
}

// PinEndingShare must precede the replacement of the description stored by next, if a Pruner prunes the archive. Either may
// be nil. The stand-in protects nothing once a clone is written or removed, so the shared state then gets the pin of a
// snapshot. A Pruner of 0.5.0 keeps a pinned state for as long as it keeps any other moment.
func (a *Archive) PinEndingShare(ctx context.Context, stored, next *Description, log *slog.Logger) error {
	shares := func(d *Description) bool { return d.SameAs.Lasts() && d.Removed.IsZero() }
	if stored == nil || next == nil || !shares(stored) || shares(next) {
		return nil
	}
	state := stored.SameAs.Origin
	origin := a.Sibling(state.Volume)
	d, err := origin.Description(ctx)
	if err == nil {
		kind := GonePin
		if slices.ContainsFunc(d.Snapshots, func(s Snapshot) bool { return s.BaseName() == state.Snapshot().BaseName() }) {
			kind = ListedPin // the snapshot's own time of grace must not begin before its removal
		}
		err = origin.PutNote(ctx, objstore.PinsDir, PinName(state.Number, uint64(state.Taken), kind), false)
	}
	if objstore.IsFinal(err) || IsUnreadable(err) { // no retry would help, and the description must say that the clone has changed
		log.Warn("the state that a clone has shared could not be pinned, so `backup prune` of release 0.5.0 may delete it early; prune with a later release",
			"clone", next.Name, "origin", state.Volume.String(), "err", err)
		return nil
	}
	return err
}

func (d *Description) addStandIn() {
	if e, ok := d.standIn(); ok {
		d.Terms = append(slices.Clip(d.Terms), e)
	}
}

func (d *Description) dropStandIn() {
	if e, ok := d.standIn(); ok && d.Terms[len(d.Terms)-1] == e {
		d.Terms = d.Terms[:len(d.Terms)-1]
	}
}
