package pointintime

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/stamps"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a request for the state at a time or number. Does: finds exactly that state: a snapshot, or a snapshot
// plus retained records. Goes to: read.go.

// addOwnMoment sets list.Reached to the record number that m means, if this server can tell. It sets list.Moment to that
// state if it lies between snapshots, and this server can read it. If m is a time and the records around it are dated out
// of order, it sets list.Disorder instead.
func (t *Service) addOwnMoment(list *client.VolumeSnapshots, m client.Moment) {
	log := t.v.Journal()
	if m == (client.Moment{}) || log == nil || t.o.Store == nil || t.v.State().Witness {
		return
	}
	defer t.o.Store.PinLogs()()
	marks := t.Snapshots()
	last := t.lastRecord()
	if m.Seq != 0 {
		t.addState(list, log, marks, min(last, record.Seq(m.Seq)))
		return
	}
	switch seq, err := numberAt(log, t.sinceRestore(marks), last, m.Time, t.o.Wall()); {
	case errors.Is(err, stamps.ErrOutOfOrder):
		list.Disorder = err.Error()
	case err != nil: // the records were just trimmed, or are damaged
	case seq == last, seq+1 >= log.First(), slices.ContainsFunc(marks, func(b snapshot.Snapshot) bool { return b.Seq == seq+1 }):
		t.addState(list, log, marks, seq) // the next record is known to be later
	}
}

// lastRecord returns the number of the newest state that this server has. It may not be applied yet; LookAt waits for that.
func (t *Service) lastRecord() record.Seq {
	log := t.v.Journal()
	if log == nil || t.o.Store == nil {
		return 0
	}
	return max(t.o.Applier.Applied(), min(t.v.State().Committed, log.Last().Seq))
}

// sinceRestore returns list from the last snapshot on that a restore has brought back. Such snapshots have their
// original times, so the records between them, which the restore wrote later, would look like the work of a wrong clock.
func (t *Service) sinceRestore(list []snapshot.Snapshot) []snapshot.Snapshot {
	for t.v.Standby() == nil && len(list) > 1 && list[1].Source != 0 {
		list = list[1:]
	}
	return list
}

// stateAfter returns the state after record seq, or nil if that is a snapshot or this server cannot read it.
func (t *Service) stateAfter(log *journal.Log, list []snapshot.Snapshot, seq record.Seq) *client.Snapshot {
	i := len(list) - 1
	for i >= 0 && list[i].Seq > seq {
		i--
	}
	if i < 0 || list[i].Seq == seq || log.First() > list[i].Seq+1 {
		return nil
	}
	h, err := log.Header(seq)
	if err != nil {
		return nil
	}
	size := t.o.Image.Size()
	if i+1 < len(list) {
		size = list[i+1].Size
	}
	if size != list[i].Size { // the volume was resized after the preceding snapshot, so find its size at seq
		size = list[i].Size
		if err := log.Headers(list[i].Seq+1, h.Seq, func(h *record.Header) error {
			if h.Kind == record.KindResize {
				size = h.Length
			}
			return nil
		}); err != nil {
			return nil
		}
	}
	return &client.Snapshot{Name: strconv.FormatUint(uint64(h.Seq), 10), Seq: uint64(h.Seq), Time: time.Unix(0, h.Time).UTC(),
		SizeBytes: size, Servers: []string{t.o.Self.String()}}
}

// FindMoment resolves at, which is a snapshot's name, a time or a record number. found is the named snapshot, or the
// state at that moment. below is the last snapshot at or before found. If no server has that state, the error is ErrNotKept.
func (t *Service) FindMoment(ctx context.Context, at string) (found, below client.Snapshot, err error) {
	var m client.Moment
	if !client.ValidSnapshot(at) {
		if m, err = client.ParseMoment(at, t.Now()); err != nil {
			return found, below, err
		}
		if err := CheckNotFuture(m, t.o.Wall()); err != nil {
			return found, below, err
		}
	}
	list := t.SnapshotsAt(ctx, m)
	if err := t.keepConsistent(&list, at, m); err != nil {
		return found, below, err
	}
	if m == (client.Moment{}) {
		below, err = list.Find(at, t.o.Wall())
	} else {
		below, _, err = around(&list, m, t.o.Wall())
	}
	if err != nil || m == (client.Moment{}) {
		return below, below, t.explainIfStale(ctx, &list, at, err)
	}
	found = below
	if list.Moment != nil && list.Moment.Seq > below.Seq {
		found = *list.Moment
	}
	switch {
	case isOwnMoment(&found, m):
	case found.Seq >= uint64(t.lastRecord()) && t.IsStale(ctx, &list): // the volume may have gone on elsewhere
		err = t.staleError(&list, at)
	case found.Name == writers.ConsistentSnapshot && m.Seq == 0: // a standby is between two states, and this is the one before
	case found.Seq < list.Reached, list.Reached == 0 && list.Moment == nil:
		err = fmt.Errorf("the state of volume %s at %s is %w; the last snapshot before it is %[1]s@%[4]s, of %[5]s, so name that if it will do",
			list.Volume, describe(m), ErrNotKept, below.Name, client.FormatTime(below.Time))
	case found.Seq < m.Seq:
		err = fmt.Errorf("volume %s has no record number %d; its newest state has number %d", list.Volume, m.Seq, found.Seq)
	}
	return found, below, err
}

// ErrNotKept means that a moment lies between snapshots, and that no server has the records that lead to it.
var ErrNotKept = errors.New("not kept")

// isOwnMoment reports whether m is the number of the state b, or its time, if only as printed in whole seconds.
func isOwnMoment(b *client.Snapshot, m client.Moment) bool {
	return b.Seq == m.Seq || m.Seq == 0 && (b.Time.Equal(m.Time) || b.Time.Truncate(time.Second).Equal(m.Time))
}

func describe(m client.Moment) string {
	if m.Seq != 0 {
		return "number " + m.String()
	}
	return client.FormatTime(m.Time)
}

// Now returns the cluster's time in this server's zone, which is how the server reads a client.Moment.
func (t *Service) Now() time.Time { return t.o.Wall().Local() }

// CheckNotFuture refuses a moment that lies in the future.
func CheckNotFuture(m client.Moment, now time.Time) error {
	if m.Time.Sub(now) > stamps.FutureMax {
		return fmt.Errorf("%s is in the future: it is %s now", client.FormatTime(m.Time), client.FormatTime(now))
	}
	return nil
}

// LookAt opens the local state after record seq. That must be a snapshot, or follow one with all records in
// between retained. After a restart it waits for the redo to reach seq.
func (t *Service) LookAt(ctx context.Context, seq record.Seq) (*snapshot.View, error) {
	if t.o.Store == nil {
		return nil, t.v.Closed()
	}
	if err := t.o.Applier.Reach(ctx, seq); err != nil {
		return nil, err
	}
	for _, b := range slices.Backward(t.Snapshots()) {
		if b.Seq <= seq {
			return t.o.Store.LookAt(b, seq)
		}
	}
	return nil, fmt.Errorf("%w: number %d", snapshot.ErrGone, seq)
}
