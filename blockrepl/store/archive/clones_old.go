package archive

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
)

// Comes from: a clone that shares its origin's backup, or is about to. Does: protects that clone from release 0.5.0, which
// ignores SameAs. Goes to: the stored description, and the decision to share.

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
