package volume

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the opening of a volume, and any caller that asks which blocks have changed. Does: opens the copy's
// record of changed blocks, and checks that a query refers to this copy's history of writes. Goes to: package changes.

// mergesMax bounds how many volumes of a server merge their records of changed blocks at a time. It is two, so that one
// long merge does not delay all others.
const mergesMax = 2

// openChanges opens the volume's record of changed blocks. applied is the number of the last journal record that the
// image is known to have.
func (v *Volume) openChanges(start *saved.Start, applied record.Seq) {
	if v.Image == nil {
		return
	}
	// If an incremental resync is unfinished, open the record of changes at the image's last state before that resync
	// (its known state). The resync will add the blocks that have changed since.
	if m := start.Hard.Resync; m != nil && m.Target == 0 && m.Known != nil {
		applied = m.Known.Seq
	}
	kind := jobs.Kind{Name: "merge changes", Routine: true, Limit: jobs.AtMost(mergesMax), Retry: backoff.Between(time.Minute, time.Hour)}
	merging := v.jobs.Add(kind, func(ctx context.Context) error {
		if err := v.changes.Merge(ctx, v.host.Pacer.NewGate(pacer.Drain)); !errors.Is(err, changes.ErrUnknown) {
			return err
		}
		return nil // the record of changes has logged its damage, and begins anew
	})
	v.changes = v.Store().Changes.Open(changes.Options{
		ID: func() record.VolumeID { return v.log.Load().Volume() }, Applied: applied, Last: start.Last.Seq, Due: merging.Wake, Logger: v.logr,
	})
}

// ChangesSince opens the list of the blocks that have changed after the record at p. The list covers at least the
// records that were applied before the call. Every error is a changes.ErrUnknown. The caller closes the view.
func (v *Volume) ChangesSince(p epochs.Point) (*changes.View, error) {
	resets := v.in.journalResets()
	if v.changes == nil || !v.published.consistent.Load() {
		return nil, fmt.Errorf("%w: server %s has no consistent image", changes.ErrUnknown, v.host.ID)
	}
	view, err := v.changes.Since(p.Seq)
	if err != nil {
		return nil, err
	}
	// Check the history and the image's consistency only after opening the view, because a resync or a forced promotion
	// may have begun meanwhile.
	if !epochs.Continues(*v.published.epochs.Load(), p) || !v.published.consistent.Load() || v.in.journalResets() != resets {
		view.Close()
		return nil, fmt.Errorf("%w: the image has changed since record %d of epoch (a master's term) %v in another way than by records, such as a resync", changes.ErrUnknown, p.Seq, p.Epoch)
	}
	return view, nil
}

// ChangesAfter implements pointintime.Volume.
func (v pointInTimeAdapter) ChangesAfter(seq record.Seq) (*changes.View, error) {
	return v.ChangesSince(epochs.At(*v.published.epochs.Load(), seq))
}

// changesRoute asks the master which blocks have changed, for a resync. Like the blocks themselves, the list may be
// sent over any link, even an unencrypted one.
var changesRoute = relay.Route[resync.ChangeQuery, resync.ChangePage]{Path: "/peer/resync/{name}/changes", Plain: true}

// askChanges asks the master for a page of the list of changed blocks. If the master cannot take the call, it returns a
// page that says the changes are unknown. So an error means that the call is worth repeating.
func (v *Volume) askChanges(ctx context.Context, master record.ServerID, q resync.ChangeQuery) (resync.ChangePage, error) {
	page, err := changesRoute.On(v.Name(), v.UUID()).Call(ctx, v.host.Relay, master, q)
	if e, ok := errors.AsType[*relay.UnreachableError](err); ok && e.Linked { // the link may still carry the resync's blocks
		return resync.ChangePage{Unknown: err.Error()}, nil
	}
	return page, err
}

// serveChanges answers changesRoute on the master. The requesting server has checked that the record number in q
// belongs to the history of q.Epoch.
func (v *Volume) serveChanges(ctx context.Context, q resync.ChangeQuery) (page resync.ChangePage, err error) {
	master := resyncAdapter{v}
	if master.Leads(q.Epoch) {
		if err := master.AwaitCommitted(ctx); err != nil {
			return page, err
		}
		if ours, err := v.position(q.Shared.Seq); q.Shared.Seq != 0 && err == nil && ours != q.Shared {
			page.Unknown = fmt.Sprintf("it has another record %d", ours.Seq)
		} else {
			page = resync.PageOf(v.changes, q)
		}
		if master.Leads(q.Epoch) { // check again: after a change of master the page may be of another history
			return page, nil
		}
	}
	return resync.ChangePage{}, fmt.Errorf("server %s does not lead %s in epoch (a master's term) %v", v.host.ID, v.Name(), q.Epoch)
}
