package recovery_test

import (
	"bytes"
	"context"
	"errors"
	"path"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
)

// killSoleHolder leaves the snapshot "sole" only on the disk of c, which is off. The volume changes before and after c dies.
// It returns the snapshot's content.
func (l *lab) killSoleHolder() []byte {
	l.create(client.CreateRequest{}, "a", "b", "c")
	l.Must(l.operator().Snapshot(l.T.Context(), "v", client.SnapshotRequest{Name: "sole"}))
	content := slices.Clone(l.content)
	l.write(a, "v", 0, bytes.Repeat([]byte("seen"), 2048))
	time.Sleep(10 * time.Second) // past a checkpoint
	l.Servers[c].Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
		if call.Path == transfer.PageRoute.Path {
			return errors.New("not now")
		}
		return serve()
	})
	for _, i := range []int{a, b} {
		l.snapshots(i).Drop("a test wants it")
	}
	for _, i := range []int{a, b} {
		l.Servers[i].Volume("v").SnapshotTransfer().NoteReset()
		l.await("the snapshot is missed", l.snapshots(i).Lacks)
	}
	l.write(a, "v", 16<<10, bytes.Repeat([]byte("last"), 1024))
	l.Kill(c)
	l.write(a, "v", 4096, bytes.Repeat([]byte("away"), 2048))
	return content
}

func (l *lab) snapshots(i int) *snapshot.Store { return l.Servers[i].Volume("v").SnapshotStore }

// awaitSole opens the only snapshot on a server, once it has arrived.
func (l *lab) awaitSole(i int) *snapshot.View {
	l.T.Helper()
	l.await("the snapshot has arrived", func() bool { return len(l.snapshots(i).Snapshots()) == 1 })
	sole := l.snapshots(i).Snapshots()[0]
	v, err := l.snapshots(i).LookAt(sole, sole.Seq)
	l.Must(nil, err)
	return v
}

// Bug: the resync overwrote the found image, and dropped its snapshots.
func TestReinstalledMemberBringsBackASnapshotThatOnlyItHad(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		want := l.killSoleHolder()
		old := l.image(c)
		l.reinstall(c)
		for _, i := range []int{a, b, c} {
			v, got := l.awaitSole(i), make([]byte, size)
			if err := v.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
				t.Errorf("the snapshot on server %d is wrong: %v", i, err)
			}
			v.Close()
		}
		l.await("the found image is deleted", func() bool { return l.read(c, old) == nil })
		l.holds("v", a, b, c)
		l.await("the log is on the disk again", func() bool { return !l.Servers[c].Volume("v").Store().IsData() })
	})
}

func TestReinstalledMemberPassesNoRotIntoASnapshot(t *testing.T) {
	const rotten = size - 4096
	inLab(t, 3, func(t *testing.T, l *lab) {
		want := l.killSoleHolder()
		l.spoil(c, l.image(c), rotten, []byte("rot"))
		l.reinstall(c)
		v, got := l.awaitSole(a), make([]byte, rotten)
		defer v.Close()
		if err := v.ReadAt(got, 0); err != nil || !bytes.Equal(got, want[:rotten]) {
			t.Errorf("the intact blocks are wrong: %v", err)
		}
		if err := v.ReadAt(got[:4096], rotten); !snapshot.IsUnreadable(err) {
			t.Errorf("reading the rotten block: got %v, want it unreadable", err)
		}
	})
}

func TestReinstalledMemberKeepsASnapshotThatItCannotVerifyForARecovery(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.killSoleHolder()
		old := l.image(c)
		fs, sums := l.drive(c).Files().FS, path.Join(path.Dir(old), "sums")
		names, err := fs.List(sums)
		l.Must(nil, err)
		for _, name := range names {
			l.Must(nil, fs.Remove(path.Join(sums, name)))
		}
		l.reinstall(c)
		time.Sleep(time.Minute)
		if got := l.snapshots(c).Snapshots(); len(got) > 0 {
			t.Errorf("c believes %+v", got)
		}
		l.wantText(l.status().Servers[c], "may have snapshots that no copy has")
		l.recover(client.RecoverRequest{Volume: "found", From: mount + old, AcceptLoss: true})
		l.await("the new volume has the snapshot", func() bool { return len(l.Servers[c].Volume("found").PointInTime().Snapshots()) == 1 })
	})
}

func TestReinstalledMemberBringsBackASnapshotThatNoCopyRemembers(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		want := l.killSoleHolder()
		for _, i := range []int{a, b} {
			l.Servers[i].Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
				if call.Path == transfer.ReportRoute.Path {
					return errors.New("not now") // or one would give the list back to the other
				}
				return serve()
			})
		}
		time.Sleep(time.Minute) // past the polls in flight
		for _, i := range []int{a, b} {
			l.snapshots(i).Drop("a test wants it")
			l.snapshots(i).SetListUnknown(true)
		}
		for _, i := range []int{a, b} {
			l.Servers[i].Intercept(nil)
			l.Servers[i].Volume("v").SnapshotTransfer().NoteReset()
		}
		l.reinstall(c)
		v, got := l.awaitSole(a), make([]byte, size)
		defer v.Close()
		if err := v.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the snapshot is wrong: %v", err)
		}
	})
}

func TestReinstalledMemberWithoutSpaceSparesItsImageAndSaysWhatToDo(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.killSoleHolder()
		old := l.image(c)
		l.Kill(a) // so that c cannot rejoin yet
		l.Kill(b)
		l.reinstall(c)
		time.Sleep(10 * time.Second) // the reopened journal frees space
		l.drive(c).Fill(size / 2)
		l.Start(a, b)
		time.Sleep(time.Minute)
		l.wantText(l.status().Servers[c], "space for a second image", "disk discard "+mount+old+" --accept-loss")
		l.Kill(c)
		l.drive(c).Repair()
		l.Start(c)
		l.awaitSole(a).Close()
	})
}
