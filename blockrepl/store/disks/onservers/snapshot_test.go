package disks_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
)

// snapshotOnlyOnA starts the servers, and makes a volume v on a and b, whose held snapshot b cannot fetch.
func (l *lab) snapshotOnlyOnA(servers ...int) {
	ctx, op := l.T.Context(), l.Operator
	l.Start(servers...)
	time.Sleep(5 * time.Second) // until the links are up
	l.Must(op(0).Create(ctx, "v", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}}))
	l.write(0, "v", "old")
	l.Must(op(0).Snapshot(ctx, "v", client.SnapshotRequest{Name: "m", Hold: true}))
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
				if list, err := op(1).Snapshots(ctx, "v"); err != nil || list.Snapshots[0].Lost {
					t.Errorf("while the disk is away, the list is %+v: %v", list.Snapshots, err)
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

// Bug: after ten minutes at one copy, the rebuild gave the snapshot up.
func TestRebuildWaitsUntilAPersonRemovesTheSnapshotOnItsAbsentDisk(t *testing.T) {
	inLabOf(t, 2, func(t *testing.T, l *lab) {
		l.snapshotOnlyOnA(0, 1)
		l.Must(l.Operator(0).Set(t.Context(), "v", client.SetRequest{OnDegraded: "continue", HealAfterSeconds: new(int64(10))}))
		l.Must(l.Operator(1).Promote(t.Context(), "v", client.PromoteRequest{}))
		l.await("b leads", func() bool { s := l.status(1, "v"); return s.Role == "master" && len(s.InSync) == 2 })
		disk := l.diskOf("v")
		l.rack.Mount(pathOf(disk), nil)
		if time.Sleep(30 * time.Minute); l.diskOf("v") != disk {
			t.Fatal("the rebuild did not wait")
		}
		if st := l.status(1, "v"); !strings.Contains(fmt.Sprint(st.Findings), "blockrepl snapshot remove v@m") {
			t.Errorf("the status names no way out: %+v", st.Findings)
		}
		l.Must(l.Operator(1).Snapshot(t.Context(), "v", client.SnapshotRequest{Name: "m", Existing: true}))
		l.Must(l.Operator(1).Snapshot(t.Context(), "v", client.SnapshotRequest{Name: "m", Remove: true}))
		l.await("a is rebuilt", func() bool { return l.status(1, "v").State == client.StateHealthy })
	})
}

// Bug: the snapshot was listed as lost, with the advice to remove it.
func TestSnapshotIsNotLostWhileItsReplacedHolderIsOff(t *testing.T) {
	inLabOf(t, 4, func(t *testing.T, l *lab) {
		ctx, op := t.Context(), l.Operator
		l.replaceHolder(func() { l.Kill(0) })
		if st := l.status(1, "v"); len(st.Snapshots.Lost) > 0 || !strings.Contains(st.Next, "blockrepl server retire a") {
			t.Fatalf("while a is off, the status says %q, and advises %q", st.Reason, st.Next)
		}
		if _, err := op(1).Retire(ctx, client.RetireRequest{Server: "a"}); err == nil || !strings.Contains(err.Error(), "--accept-loss") {
			t.Fatalf("the retirement of a: got %v, want a refusal", err)
		}
		l.Must(op(1).Retire(ctx, client.RetireRequest{Server: "a", AcceptLoss: true}))
		l.await("the snapshot is lost", func() bool { return len(l.status(1, "v").Snapshots.Lost) == 1 })
	})
}

// replaceHolder starts all servers, strikes a while only it has the snapshot, and waits until healing has replaced a.
func (l *lab) replaceHolder(strike func()) {
	l.snapshotOnlyOnA([]int{0, 1, 2, 3, 4}[:len(l.Servers)]...)
	l.Must(l.Operator(0).Member(l.T.Context(), "v", client.MemberRequest{Server: "c", Role: client.RoleWitness}))
	time.Sleep(10 * time.Second) // until c votes, and past a checkpoint
	l.Must(l.Operator(0).Set(l.T.Context(), "v", client.SetRequest{OnDegraded: "majority", HealAfterSeconds: new(int64(10))}))
	strike()
	l.await("a is replaced", func() bool { return !slices.Contains(l.status(1, "v").Members, "a") })
	time.Sleep(time.Minute)
}

// Bug: the retirement asked only the volume's findings, which name no snapshot in these states.
func TestReplacedHolderNeedsAFlagForItsRetirementWhileTheVolumeCannotTell(t *testing.T) {
	inLabOf(t, 5, func(t *testing.T, l *lab) {
		l.replaceHolder(func() { l.Kill(0) })
		copyAt, outsider := 3, 4
		if l.Servers[copyAt].Volume("v") == nil {
			copyAt, outsider = outsider, copyAt
		}
		retire := func(acceptLoss bool) error {
			_, err := l.Operator(outsider).Retire(t.Context(), client.RetireRequest{Server: "a", NoMajority: true, AcceptLoss: acceptLoss})
			return err
		}
		for _, servers := range [][]int{{2, copyAt}, {1}} { // suspended, and then unreachable
			for _, i := range servers {
				l.Kill(i)
			}
			time.Sleep(time.Minute)
			if err := retire(false); err == nil || !strings.Contains(err.Error(), "last content of a snapshot") {
				t.Fatalf("after the loss of %v: got %v, want a refusal", servers, err)
			}
		}
		l.Must(nil, retire(true))
	})
}

// The finding must name the server that has the snapshot, and not only the silent one.
func TestReplacedHolderNeedsAFlagForItsRetirementWhileTheListIsUnknown(t *testing.T) {
	inLabOf(t, 4, func(t *testing.T, l *lab) {
		ctx, op := t.Context(), l.Operator
		l.Start(0, 1, 2, 3)
		time.Sleep(5 * time.Second) // until the links are up
		l.Must(op(0).Create(ctx, "v", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}}))
		l.write(0, "v", "old")
		l.Must(op(0).Snapshot(ctx, "v", client.SnapshotRequest{Name: "m"}))
		l.Hide(0, "inventory")
		l.Must(op(0).Member(ctx, "v", client.MemberRequest{Server: "b", Role: client.RoleCopy}))
		l.await("b is in sync", func() bool { return len(l.status(0, "v").InSync) == 2 })
		l.Must(op(0).Member(ctx, "v", client.MemberRequest{Server: "c", Role: client.RoleWitness}))
		time.Sleep(10 * time.Second) // until c votes, and past a checkpoint
		l.Must(op(0).Set(ctx, "v", client.SetRequest{OnDegraded: "majority", HealAfterSeconds: new(int64(10))}))
		l.Kill(0)
		l.await("a is replaced", func() bool { return !slices.Contains(l.status(1, "v").Members, "a") })
		l.Must(op(1).Set(ctx, "v", client.SetRequest{HealAfterSeconds: new(int64(3600))})) // so that a does not replace c

		l.Kill(2) // the witness may have been a copy, so its list is awaited
		l.Start(0)
		time.Sleep(time.Minute)
		if st := l.status(1, "v"); st.State != client.StateDegraded || !strings.Contains(fmt.Sprint(st.Findings), "only c may have their list") {
			t.Fatalf("the volume is %s with %+v, want it to wait for c alone", st.State, st.Findings)
		}
		retire := client.RetireRequest{Server: "a", NoMajority: true}
		if _, err := op(1).Retire(ctx, retire); err == nil || !strings.Contains(err.Error(), "last content of a snapshot") {
			t.Fatalf("got %v, want a refusal", err)
		}
		retire.AcceptLoss = true
		l.Must(op(1).Retire(ctx, retire))
	})
}

// Bug: the copy had hidden its snapshots, and so was set aside as if it had none. They then counted as lost.
func TestReplacedHolderOnAWrongImageStaysUntilTheRightOneIsBack(t *testing.T) {
	inLabOf(t, 4, func(t *testing.T, l *lab) {
		var disk, path string
		restartOn := func(content []byte) (was []byte) {
			l.Stop(0, false)
			f, err := l.drives[disk].Files().Open(path)
			l.Must(nil, err)
			was = make([]byte, len(content))
			if _, err := f.ReadAt(was, 0); !errors.Is(err, io.EOF) { // the file ends at its last write
				l.Must(nil, err)
			}
			l.Must(f.WriteAt(content, 0))
			l.Must(nil, f.Close())
			l.Start(0)
			return was
		}
		var right []byte
		l.replaceHolder(func() {
			disk = l.diskOf("v")
			for image, length := range l.drives[disk].Images() {
				if length > 0 {
					path = image
				}
			}
			right = restartOn(servertest.Noise(servertest.Seeded(t), 1<<20))
		})
		if l.Servers[0].Volume("v") == nil {
			t.Fatal("a has set its copy aside")
		}
		if st := l.status(1, "v"); len(st.Snapshots.Lost) > 0 {
			t.Errorf("the snapshot counts as lost: %s", st.Reason)
		}
		restartOn(right)
		l.await("b has the snapshot", func() bool { return len(l.Servers[1].Volume("v").PointInTime().Snapshots()) == 1 })
		l.await("a sets its copy aside", func() bool { return l.Servers[0].Volume("v") == nil })
	})
}
