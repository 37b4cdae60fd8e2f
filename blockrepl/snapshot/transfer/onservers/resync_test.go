package travel_test

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: a copy could be in sync before it had any list. It then vouched that no snapshot needed the other copies.
func TestResyncedCopyKnowsWhatItLacksBeforeItIsInSync(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.write(0, 8192)
		l.take(0, "old")
		l.exclude(1)
		l.Must(nil, os.RemoveAll(l.Options(1).DataDir))
		answersAt := time.Now().Add(10 * time.Second)
		for _, i := range []int{0, 2} {
			l.Servers[i].Intercept(func(_ context.Context, c relay.Call, serve func() error) error {
				if c.Path == transfer.PageRoute.Path || c.Path == transfer.ReportRoute.Path && time.Now().Before(answersAt) {
					return errors.New("not now")
				}
				return serve()
			})
		}
		l.Start(1)
		l.awaitInSync(0, 1)
		if got := l.Status(1).Snapshots; got == nil || got.Missing != 1 {
			t.Errorf("b is in sync and reports %+v, want one missing snapshot", got)
		}
	})
}

// returnUnfetched stops c for a while. When it is back, no copy can fetch from it.
func (l *lab) returnUnfetched(whileAway func()) {
	l.Stop(2, false)
	l.Must(nil, l.Forget(0, "c", true))
	whileAway()
	l.Start(2)
	l.Hide(2, transfer.PageRoute.Path)
}

// Bug: the volume was healthy before a new copy had the snapshots, so replacing the servers in turn lost them.
func TestVolumeIsDegradedUntilANewCopyHasTheSnapshots(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.write(0, 8192)
		l.take(0, "old")
		l.write(0, 8192)
		for _, i := range []int{0, 2} {
			l.Hide(i, transfer.PageRoute.Path)
		}
		l.renew(1)
		for range 100 { // from the first moment, and before a failing fetch has advice
			if st := l.Status(0); st.State != client.StateDegraded {
				t.Fatalf("the master is %s", st.State)
			}
			if st := l.Status(1); st.State == client.StateHealthy {
				t.Fatalf("b is healthy, and lacks %+v", st.Snapshots)
			}
			time.Sleep(10 * time.Millisecond)
		}
		l.servePages(0, 1000)
		l.AwaitHealthy(0)
		if len(l.Vol(1).PointInTime().Snapshots()) != 1 {
			t.Error("the master is healthy before b has the snapshot")
		}
	})
}

// Bug: only a resync for lack of kept records waited.
func TestResyncForAnUnreadableRecordWaitsForASnapshotToo(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.soleHolder()
		l.returnUnfetched(func() {
			l.write(0, 8192)
			time.Sleep(time.Second) // until the image has it
			l.Vol(0).Post(replica.Unreadable{Seq: record.Seq(l.Status(0).Last)})
		})
		time.Sleep(20 * time.Second)
		if slices.Contains(l.Status(0).InSync, "c") {
			t.Fatal("c is in sync, although no other copy has its snapshot")
		}
		l.servePages(2, 1000)
		l.awaitInSync(0, 2)
		l.wantAll(0)
	})
}

// Bug: after a restart, the copy vouched that it lacked no snapshot.
func TestCopyRemembersThatItWasResyncedWithoutTheList(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.take(0, "old")
		l.Hide(0, "inventory")
		l.Hide(2, "inventory")
		l.renew(1)
		l.Stop(1, false)
		l.Start(1)
		if !l.Vol(1).SnapshotTransfer().ListUnknown() {
			t.Error("b trusts its empty list")
		}
		l.servePages(0, 1000)
		if l.wantAll(1); l.Vol(1).SnapshotTransfer().ListUnknown() {
			t.Error("b still distrusts its list")
		}
	})
}

// Bug: a copy without the list took the empty list of another such copy for the whole one.
func TestTwoCopiesWithoutTheListDoNotVouchForEachOther(t *testing.T) {
	inLab(t, keepLittle, func(l *lab) {
		l.write(0, 8192)
		l.take(0, "old")
		l.Hide(0, "inventory")
		l.Hide(2, "inventory")
		l.renew(1)
		l.renew(2)
		time.Sleep(10 * time.Second)
		if !l.Vol(1).SnapshotTransfer().ListUnknown() || !l.Vol(2).SnapshotTransfer().ListUnknown() {
			t.Fatal("b or c trusts its empty list")
		}
		l.Must(l.Promote(1, replica.Promote{}))
		l.Await(1, "leading all", func(s client.VolumeStatus) bool { return s.Role == "master" && s.State == client.StateHealthy })
		l.Stop(0, false)
		l.Must(nil, l.Forget(1, "a", true))
		l.Await(1, "naming a", func(s client.VolumeStatus) bool { return strings.Contains(s.Reason, "only a may have their list") })
		l.conn = l.Connect(1, "db1")
		first := l.Status(1).Last
		for range 200 {
			l.write(0, 32<<10)
		}
		l.Await(1, "trimmed, so that a needs a resync", func(s client.VolumeStatus) bool { return s.FirstKept > first+50 })
		l.Start(0)
		l.awaitInSync(1, 0)
		for i := range 3 {
			l.wantAll(i)
			l.Await(i, "sure of its list", func(client.VolumeStatus) bool { return !l.Vol(i).SnapshotTransfer().ListUnknown() })
		}
	})
}

// Bug: an outdated copy brought a removed snapshot back, and the later snapshot of that name was then discarded.
func TestRemovedSnapshotDoesNotTakeTheNameOfALaterOne(t *testing.T) {
	inLab(t, keepLittle, func(l *lab) {
		l.write(0, 8192)
		l.take(0, "nightly")
		l.wantAll(2)
		l.exclude(2)
		l.remove(0, "nightly")
		l.write(0, 8192)
		l.take(0, "nightly")
		l.Hide(0, "inventory")
		l.renew(1)
		l.Must(l.Promote(1, replica.Promote{}))
		l.Await(1, "leading", func(s client.VolumeStatus) bool { return s.Role == "master" && len(s.InSync) == 2 })
		l.Stop(0, false)
		l.Must(nil, l.Forget(1, "a", true))
		l.Start(2)
		l.Await(1, "naming a", func(s client.VolumeStatus) bool { return strings.Contains(s.Reason, "only a may have their list") })
		time.Sleep(time.Minute) // virtual time, in which b could fetch the snapshot of c
		if _, err := l.Operator(1).Snapshot(l.T.Context(), l.Volume.Name, client.SnapshotRequest{Name: "weekly"}); err == nil || !strings.Contains(err.Error(), "cannot know") {
			l.T.Errorf("a snapshot under a name that may be taken: %v", err)
		}
		l.Start(0)
		l.awaitInSync(1, 0)
		l.awaitInSync(1, 2)
		for i := range 3 {
			l.wantAll(i)
		}
	})
}
