package retention_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestEveryDeleterSparesTheStateOfAClone(t *testing.T) {
	eachDeleter(t, func(t *testing.T, fresh func() (*modeltest.Prunable, func(objstore.Store))) {
		p, deleteOld := fresh()
		clone := p.Archive.Sibling(record.VolumeID{9})
		state, err := restore.FindShared(t.Context(), clone, terms.Origin{Volume: modeltest.VolumeID, Number: p.Bases[0].At.Seq + 1}) // no snapshot names it
		p.Must(nil, err)
		p.Must(clone.Describe(t.Context(), func(*archive.Description) *archive.Description {
			return &archive.Description{Name: "twin", Size: p.VolumeSize, SameAs: &archive.SameAs{Origin: state}}
		}))
		deleteOld(p.Memory)
		p.Must(restore.PlanShared(t.Context(), clone, state))
		p.Must(retention.RemoveUnneeded(t.Context(), clone, "twin", "a", retention.Keep{}, false))
		if deleteOld(p.Memory); p.HasOldest() {
			t.Error("the clone is gone, but its state stays")
		}
	})
}

// describeClone describes a clone whose state needs the oldest base. removed is zero for a living clone.
func describeClone(p *modeltest.Prunable, removed time.Time) {
	state := archive.SharedState{Volume: modeltest.VolumeID, Number: p.Bases[0].At.Seq + 1}
	p.Must(p.Archive.Sibling(record.VolumeID{9}).Describe(p.T.Context(), func(*archive.Description) *archive.Description {
		return &archive.Description{Name: "twin", Size: p.VolumeSize, Created: time.Now().Add(-5 * modeltest.OneDay), Removed: removed, Written: removed, SameAs: &archive.SameAs{Origin: state}}
	}))
}

func TestRemovedCloneStaysForKeepRemoved(t *testing.T) {
	p := modeltest.NewPrunable(t)
	describeClone(p, time.Now().Add(-3*modeltest.OneDay))
	c, err := inventory.ReadCatalog(t.Context(), p.Memory, nil)
	p.Must(nil, err)
	for _, days := range []time.Duration{4, 2} {
		r := (&retention.Pruner{Store: p.Memory, Age: modeltest.OneDay, Removed: days * modeltest.OneDay}).Prune(t.Context(), []*inventory.Entry{c.Entry(modeltest.VolumeID)})[0]
		if r.Err != nil || p.HasOldest() != (days > 3) {
			t.Errorf("three days after the removal, with keep_removed of %d days: got %+v", days, r)
		}
	}
}

func TestPrunerSparesACloneThatWasMadeAfterItBegan(t *testing.T) {
	p := modeltest.NewPrunable(t)
	c, err := inventory.ReadCatalog(t.Context(), p.Memory, nil)
	p.Must(nil, err)
	describeClone(p, time.Time{})
	if r := (&retention.Pruner{Store: p.Memory, Age: modeltest.OneDay}).Prune(t.Context(), c.Entries)[0]; r.Err != nil || !p.HasOldest() {
		t.Errorf("got %+v, want that the clone's state stays", r)
	}
}

func TestCloneDoesNotRelyOnAPrunerElsewhere(t *testing.T) {
	p := modeltest.NewPrunable(t)
	keep := retention.Keep{Age: 30 * modeltest.OneDay, Elsewhere: true}
	expires := time.Unix(0, p.Bases[1].Time).Add(keep.Age)
	want := func(what string, plan *restore.Plan, left time.Duration, want bool) {
		t.Helper()
		if got, err := retention.MayBePrunedElsewhere(t.Context(), plan, keep, expires.Add(-left)); err != nil || got != want {
			t.Errorf("%s: got %v, %v", what, got, err)
		}
	}
	oldest := planOldest(p, p.Memory)
	want("three days before the expiry", oldest, 3*modeltest.OneDay, false)
	want("a day before the expiry", oldest, modeltest.OneDay, true)

	s := archive.Snapshot{Name: "monday", Number: 3, Time: modeltest.Noon, Size: p.VolumeSize}
	ofSnapshot := restore.PlanBaseOnly(p.Archive, &archive.Base{Version: 1}, archive.TimedPos{Pos: record.Pos{Seq: s.Number}, Time: s.Time.UnixNano()})
	want("a removed snapshot", ofSnapshot, 0, true)
	p.Describe(s)
	want("a listed snapshot", ofSnapshot, 0, false)
	markRemoved(p, modeltest.Noon)
	want("a removed origin", ofSnapshot, 0, true)
	keep.Elsewhere = false
	want("the servers prune", ofSnapshot, 0, false)
}

func TestAdviceFreesTheOriginOfALostClustersClone(t *testing.T) {
	p := modeltest.NewPrunable(t)
	markRemoved(p, modeltest.Noon)
	clone := record.VolumeID{9}
	lost := time.Now().Add(-modeltest.OneDay)
	modeltest.Describe(t, p.Archive.Sibling(clone), archive.Description{Cluster: "far", Name: "twin", Size: p.VolumeSize, Created: lost, Written: lost,
		SameAs: &archive.SameAs{Origin: archive.SharedState{Volume: modeltest.VolumeID, Number: p.Bases[0].At.Seq}, First: 1, Last: 1}})
	remove := func(id record.VolumeID) error {
		c, err := inventory.ReadCatalog(t.Context(), p.Memory, nil)
		p.Must(nil, err)
		_, err = (&retention.Pruner{Store: p.Memory}).Remove(t.Context(), c, c.Entry(id))
		return err
	}
	const advice = "backup restore twin --source 09000000; then blockrepl backup wait twin; then blockrepl backup prune 09000000 --remove --accept-loss"
	if err := remove(modeltest.VolumeID); !errors.Is(err, retention.ErrNeeded) || !strings.Contains(err.Error(), advice) {
		t.Fatalf("got %v", err)
	}
	modeltest.Describe(t, p.Archive.Sibling(record.VolumeID{10}), archive.Description{Name: "twin", Size: p.VolumeSize, Unwritten: true, // which needs no base
		Continues: &archive.Origin{Volume: clone, Number: 1, Time: time.Now(), SameName: true}})
	p.Must(nil, errors.Join(remove(clone), remove(modeltest.VolumeID)))
}
