package uploader_test

import (
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

type modelSnapshot struct {
	archive.Snapshot
	announced bool // a status has called it restorable
}

// changeDescription sets the label, or takes, holds or removes a snapshot.
func (h *archiveHistory) changeDescription() {
	ctx, op := h.T.Context(), h.Operator(oneOf(h.r, h.running()...))
	switch n := h.r.IntN(6); {
	case n == 0:
		h.label = fmt.Sprint("label ", h.r.IntN(1000))
		h.Must(op.Set(ctx, "vol0", client.SetRequest{Label: &h.label}))
	case n == 1 && len(h.snapshots) > 0:
		i := h.r.IntN(len(h.snapshots))
		if h.snapshots[i].Held {
			h.Must(op.Snapshot(ctx, "vol0", client.SnapshotRequest{Name: h.snapshots[i].Name, Existing: true}))
		}
		h.Must(op.Snapshot(ctx, "vol0", client.SnapshotRequest{Name: h.snapshots[i].Name, Remove: true}))
		h.snapshots = slices.Delete(h.snapshots, i, i+1)
	case n == 2 && len(h.snapshots) > 0:
		s := &h.snapshots[h.r.IntN(len(h.snapshots))]
		s.Held = !s.Held
		h.Must(op.Snapshot(ctx, "vol0", client.SnapshotRequest{Name: s.Name, Existing: true, Hold: s.Held}))
	default:
		r, err := op.Snapshot(ctx, "vol0", client.SnapshotRequest{Name: fmt.Sprint("s", h.r.Uint32())})
		h.Must(r, err)
		b := r.Snapshot
		h.snapshots = append(h.snapshots, modelSnapshot{Snapshot: archive.Snapshot{Name: b.Name, Number: record.Seq(b.Seq), Time: b.Time, Size: b.SizeBytes}})
	}
	h.changed = time.Now()
	h.logf("label %q, snapshots %v", h.label, h.snapshots)
}

// checkDescription compares the description and the snapshots in a with the model.
func (h *archiveHistory) checkDescription(a *archive.Archive, losses int) {
	for _, i := range h.running() {
		st := h.Vol(i).Archived()
		if st == nil || st.Description == nil {
			continue
		}
		for j := range h.snapshots {
			s := &h.snapshots[j]
			if !s.announced && st.Has(uint64(s.Number)) && st.Description.Number >= uint64(s.Number) && !slices.Contains(st.Description.Snapshots, s.Name) && h.knows(i, s.Name) {
				s.announced = true
				a.Store, _ = h.bucket.Copy() // the status is newer than the copy
			}
		}
	}
	for _, s := range h.snapshots {
		if err := h.restoreSnapshot(a, s.Snapshot); err != nil && s.announced && losses == 0 {
			h.fail(a, "snapshot %s at %d was called restorable: %v", s.Name, s.Number, err)
		}
	}
	if h.quiet.IsZero() || time.Since(h.quiet) < archivetest.DelayMax+time.Minute || time.Since(h.changed) <= time.Minute {
		return
	}
	d, err := a.Description(h.T.Context())
	same := func(got archive.Snapshot, want modelSnapshot) bool {
		return got.Name == want.Name && got.Number == want.Number && got.Time.Equal(want.Time) && got.Held == want.Held
	}
	if err != nil || h.label != "" && d.Options[option.Label] != h.label || !slices.EqualFunc(d.Snapshots, h.snapshots, same) {
		h.fail(a, "the description is %+v, %v; want label %q and snapshots %v", d, err, h.label, h.snapshots)
	}
}

// knows reports whether server i has the content of a snapshot. A status omits those that it does not know, or that are lost.
func (h *archiveHistory) knows(i int, name string) bool {
	return slices.ContainsFunc(h.Vol(i).PointInTime().OwnSnapshots().Snapshots, func(b client.Snapshot) bool { return b.Name == name })
}

func (h *archiveHistory) restoreSnapshot(a *archive.Archive, s archive.Snapshot) error {
	plan, err := restore.PlanSnapshot(h.T.Context(), a, s)
	if err != nil {
		return err
	}
	return h.compare(a, plan, s.Number)
}

// awaitSnapshots waits until every snapshot can be restored. The servers notice the loss of its objects only with the
// next base, and until then verify has to report it.
func (h *archiveHistory) awaitSnapshots() {
	h.awaitAll("complete", func(st client.VolumeStatus) bool { return st.Archive != nil && st.Archive.HasAll(st.Committed) })
	for _, s := range h.snapshots {
		for end := time.Now().Add(historyPatience); ; time.Sleep(time.Minute) {
			store, losses := h.bucket.Copy()
			a := &archive.Archive{Store: store, Key: h.opt.Key, Volume: h.uuid}
			err := h.restoreSnapshot(a, s.Snapshot)
			if err == nil {
				break
			}
			found, failed := restore.Verify(h.T.Context(), a, false, func(int, int) {})
			if losses == 0 || failed != nil || len(found.Damage) == 0 || time.Now().After(end) {
				h.fail(a, "snapshot %s at %d cannot be restored: %v; verify: %+v, %v", s.Name, s.Number, err, found, failed)
			}
			if h.opt.Bases > historyPatience {
				break
			}
		}
	}
}
