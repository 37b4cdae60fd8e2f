package disks_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
)

// snapshotOnlyOnA starts the servers, and makes a volume v on a and b, whose held snapshot b cannot fetch.
func (l *lab) snapshotOnlyOnA(servers ...int) {
	ctx, op := l.T.Context(), l.Operator
	l.Start(servers...)
	time.Sleep(5 * time.Second) // until the links are up
	l.Must(op(0).Create(ctx, "v", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}}))
	l.write(0, "v", "old")
	l.Must(op(0).Bookmark(ctx, "v", client.BookmarkRequest{Name: "m", Hold: true}))
	l.write(0, "v", "new")
	l.Hide(0, transfer.PageRoute.Path)
	l.Must(op(0).Member(ctx, "v", client.MemberRequest{Server: "b", Role: client.RoleCopy}))
	l.await("b is in sync", func() bool { return len(l.status(0, "v").InSync) == 2 })
}

// Bug: healing made the failed copy the witness, after which its snapshot counted as lost, and the copy was rebuilt. If
// a spare server replaced it, it was set aside, and could not send the snapshot when its disk returned.
func TestLastCopyOfASnapshotOutlastsTheAbsenceOfItsDisk(t *testing.T) {
	for name, row := range map[string]struct {
		servers   []int
		healAfter int64 // in seconds
		busy      []int // the servers whose lists of snapshots do not arrive until the disk is back
		rejoins   bool  // a is made a copy again while its disk is away
	}{
		"becomes the witness": {servers: []int{0, 1, 2}, healAfter: 10},
		"is replaced":         {servers: []int{0, 1, 2, 3}, healAfter: 10},
		"is added again":      {servers: []int{0, 1, 2, 3}, healAfter: 10, rejoins: true},
		"the witness becomes a copy without the list": {servers: []int{0, 1, 2}, healAfter: 50, busy: []int{1}},
		"is replaced while no member answers":         {servers: []int{0, 1, 2, 3}, healAfter: 50, busy: []int{1, 2, 3}},
	} {
		servers := row.servers
		t.Run(name, func(t *testing.T) {
			inLabOf(t, len(servers), func(t *testing.T, l *lab) {
				ctx, op := t.Context(), l.Operator
				l.snapshotOnlyOnA(servers...)
				l.Must(op(0).Member(ctx, "v", client.MemberRequest{Server: "c", Role: client.RoleWitness}))
				time.Sleep(5 * time.Second) // until c votes
				l.Must(op(0).Set(ctx, "v", client.SetRequest{OnDegraded: "majority", HealAfterSeconds: &row.healAfter}))

				for _, i := range row.busy {
					l.Hide(i, "inventory")
				}
				disk := l.diskOf("v")
				l.rack.Mount(pathOf(disk), nil)
				l.await("another copy is in sync", func() bool {
					inSync := l.status(1, "v").InSync
					return len(inSync) == 2 && !slices.Contains(inSync, "a")
				})
				time.Sleep(time.Minute)
				if row.rejoins {
					l.Must(op(1).Set(ctx, "v", client.SetRequest{HealAfterSeconds: new(int64(100))}))
					l.Must(op(1).Member(ctx, "v", client.MemberRequest{Server: "a", Role: client.RoleCopy}))
					time.Sleep(time.Minute)
				}
				// The advice for a lost snapshot is to remove it.
				if list, err := op(1).Bookmarks(ctx, "v"); err != nil || list.Bookmarks[0].Lost {
					t.Errorf("while the disk is away, the list is %+v: %v", list.Bookmarks, err)
				}
				for _, i := range servers {
					l.Servers[i].Intercept(func(_ context.Context, _ relay.Call, serve func() error) error { return serve() })
				}
				l.repair(disk)
				l.await("b has the snapshot", func() bool { return len(l.Servers[1].Volume("v").PointInTime().Snapshots()) == 1 })
			})
		})
	}
}

// Bug: without a spare server, the volume stayed at one copy for as long as the disk was away.
func TestSnapshotOnAnAbsentDiskKeepsNoVolumeAtOneCopy(t *testing.T) {
	inLabOf(t, 2, func(t *testing.T, l *lab) {
		l.snapshotOnlyOnA(0, 1)
		l.Must(l.Operator(0).Set(t.Context(), "v", client.SetRequest{OnDegraded: "continue", HealAfterSeconds: new(int64(10))}))
		l.Must(l.Operator(1).Promote(t.Context(), "v", client.PromoteRequest{}))
		l.await("b leads", func() bool { s := l.status(1, "v"); return s.Role == "master" && len(s.InSync) == 2 })
		disk := l.diskOf("v")
		l.rack.Mount(pathOf(disk), nil)
		if time.Sleep(9 * time.Minute); l.diskOf("v") != disk {
			t.Fatal("the rebuild did not wait")
		}
		l.await("a is rebuilt, and the loss is reported", func() bool {
			s := l.status(1, "v")
			return len(s.InSync) == 2 && s.Bookmarks != nil && len(s.Bookmarks.Lost) == 1
		})
	})
}

// Bug: the snapshot was listed as lost, with the advice to remove it.
func TestSnapshotIsNotLostWhileItsReplacedHolderIsOff(t *testing.T) {
	inLabOf(t, 4, func(t *testing.T, l *lab) {
		ctx, op := t.Context(), l.Operator
		l.snapshotOnlyOnA(0, 1, 2, 3)
		l.Must(op(0).Member(ctx, "v", client.MemberRequest{Server: "c", Role: client.RoleWitness}))
		time.Sleep(5 * time.Second) // until c votes
		l.Must(op(0).Set(ctx, "v", client.SetRequest{OnDegraded: "majority", HealAfterSeconds: new(int64(10))}))
		l.Kill(0)
		l.await("a is replaced", func() bool { return !slices.Contains(l.status(1, "v").Members, "a") })
		time.Sleep(time.Minute)
		if st := l.status(1, "v"); len(st.Bookmarks.Lost) > 0 || !strings.Contains(st.Next, "blockrepl server retire a") {
			t.Fatalf("while a is off, the status says %q, and advises %q", st.Reason, st.Next)
		}
		l.Must(op(1).Retire(ctx, client.RetireRequest{Server: "a"}))
		l.await("the snapshot is lost", func() bool { return len(l.status(1, "v").Bookmarks.Lost) == 1 })
	})
}
