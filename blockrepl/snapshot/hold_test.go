package snapshot

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

func (r *rig) wantHeld(want string) {
	r.t.Helper()
	own, got := r.Inventory(), ""
	for _, b := range slices.Concat(own.Have, own.Missing) {
		if b.Held() {
			got += b.Name
		}
	}
	if got != want {
		r.t.Errorf("held are %q, want %q", got, want)
	}
}

func TestReplayedReleaseDoesNotUndoALaterHold(t *testing.T) {
	r := fileRig(t, 1<<20)
	r.take("a")
	if err := errors.Join(r.SetHold("a", false, false, 5), r.SetHold("a", true, false, 6), r.SetHold("a", false, false, 5)); err != nil {
		t.Fatal(err)
	}
	r.wantHeld("a")
}

func TestCopyLearnsTheHoldsThatItMissed(t *testing.T) {
	from, to := twins(t)
	if err := errors.Join(from.SetHold("a", true, false, 20), from.SetHold("b", true, false, 21), to.SetHold("b", false, false, 22)); err != nil {
		t.Fatal(err)
	}
	theirs := from.Inventory().Have
	theirs[2].Hold = true // since it was taken
	if _, err := to.Adopt(theirs, nil, to.Inventory().Edits); err != nil {
		t.Fatal(err)
	}
	to.wantHeld("ac")
	if err := to.fetchAll(from); err != nil {
		t.Fatal(err)
	}
	to.wantHeld("ac")
}

func TestHeldSnapshotOutlivesItsRetentionUntilItIsReleased(t *testing.T) {
	s := snapshots{
		List:    []Snapshot{{Name: "here", Seq: 1, Left: time.Second, Hold: true}, {Name: "fetched", Seq: 2, Partial: true}},
		Missing: []Snapshot{{Name: "fetched", Seq: 2, Left: time.Second, Hold: true}},
	}
	if over := s.deductRetention(time.Hour); len(over) > 0 {
		t.Errorf("%+v expired", over)
	}
	s.setHold(false, false, 3, func(b Snapshot) bool { return b.Name == "here" })
	if over := s.deductRetention(time.Second); len(over) != 1 || over[0].Name != "here" {
		t.Errorf("after the release, %+v expired", over)
	}
}

func TestHoldOutranksTheEndOnAnotherServer(t *testing.T) {
	held := Snapshot{Name: "held", Seq: 1, Hold: true}
	has, ended := snapshots{List: []Snapshot{held}}, snapshots{Ended: []record.Seq{1}}
	if _, over := has.news(nil, ended.Ended); len(over) > 0 {
		t.Errorf("%+v is dropped", over)
	}
	if news, _ := ended.news(has.List, nil); len(news) != 1 {
		t.Error("the server that expired it does not fetch it again")
	}
}

func TestNamesakeDoesNotReplaceAHeldSnapshot(t *testing.T) {
	var s snapshots
	s.take(Snapshot{Name: "a", Seq: 1, Hold: true})
	if s.take(Snapshot{Name: "a", Seq: 2}); len(s.List) != 1 || s.List[0].Seq != 1 {
		t.Errorf("the list is %+v", s.List)
	}
}

func TestRemovalUnlessHeldSparesALateHoldAlsoInAReplay(t *testing.T) {
	r := fileRig(t, 1<<20)
	r.take("a")
	if err := errors.Join(r.SetHold("a", true, false, 5), r.RemoveUnlessHeld("a", 6), r.SetHold("a", false, false, 7), r.RemoveUnlessHeld("a", 6)); err != nil || len(r.Snapshots()) != 1 {
		t.Fatalf("the snapshots are %+v, %v", r.Snapshots(), err)
	}
	if err := r.RemoveUnlessHeld("a", 8); err != nil || len(r.Snapshots()) != 0 {
		t.Errorf("after the release, the snapshots are %+v, %v", r.Snapshots(), err)
	}
}

func TestLimitCostsNoNamedSnapshotAndNoRollback(t *testing.T) {
	var s snapshots
	for i := range record.Seq(snapshotsMax + 1) {
		s.take(Snapshot{Name: fmt.Sprint("b", i), Seq: i + 1})
	}
	if len(s.List) != snapshotsMax+1 || s.List[0].Name != "b0" {
		t.Errorf("%d snapshots, the first is %+v", len(s.List), s.List[0])
	}
	if gone, _ := s.take(Snapshot{Name: "undo", Seq: 2000, Back: 5}); len(gone) > 0 {
		t.Errorf("a rollback costs %+v", gone)
	}
}

func TestUpgradedCopyLearnsThatAHoldIsAnAdmins(t *testing.T) {
	from, to := twins(t)
	if err := errors.Join(from.SetHold("a", true, true, 20), to.SetHold("a", true, false, 20)); err != nil {
		t.Fatal(err)
	}
	if _, err := to.Adopt(from.Inventory().Have, nil, to.Inventory().Edits); err != nil {
		t.Fatal(err)
	}
	if b, _ := to.snapshots.named("a"); !b.AdminHold {
		t.Errorf("got %+v, want an admin's hold", b)
	}
}

func TestFormatOfAnAdminsHoldIsStable(t *testing.T) {
	var read snapshots
	err := read.decode([]byte(`{"version":1,"bookmarks":[{"name":"a","seq":7,"time":0,"size":512,"after":0,"hold":true,"admin_hold":true}],"passed":7,"lists":0}`))
	if b, _ := read.named("a"); err != nil || !b.AdminHold {
		t.Errorf("read %+v, %v", read, err)
	}
}
