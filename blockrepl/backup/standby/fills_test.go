package standby_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// restore restores an archived state into a new volume, and returns its content. It removes that volume again.
func (s *site) restore(source, at string) (stamps, client.FromArchiveReport, error) {
	s.w.t.Helper()
	ctx, q := s.w.t.Context(), client.FromArchiveRequest{Volume: source, To: at}
	const name = "restored" + client.PartialSuffix // so that it is not archived
	r, err := s.operator().PlanRestore(ctx, name, q)
	if err != nil {
		return "", r, err
	}
	s.must(s.operator().Create(ctx, name, client.CreateRequest{SizeBytes: r.VolumeBytes}))
	defer func() {
		s.must(s.operator().Remove(ctx, name, client.RemoveRequest{Disconnect: true, NoMajority: true}))
	}()
	if r, err = s.operator().FromArchive(ctx, name, q); err != nil {
		return "", r, err
	}
	return s.content(name, ""), r, nil
}

func (s *site) wantRestored(source, at string, want stamps) client.FromArchiveReport {
	s.w.t.Helper()
	got, r, err := s.restore(source, at)
	if err != nil || got != want {
		s.w.t.Fatalf("site %s restores %s@%s as %v, %v; want %v", s.name, source, at, got, err, want)
	}
	return r
}

// instant returns a whole second after all that has happened, and before all that will.
func instant() string {
	time.Sleep(1500 * time.Millisecond)
	defer time.Sleep(1500 * time.Millisecond)
	return time.Now().UTC().Format(time.RFC3339)
}

// wantNoMoment checks that a number and a time in the middle of a fill give no mixture, from the archive or the volume.
func (s *site) wantNoMoment(name string, number record.Seq, at string, before stamps) {
	s.w.t.Helper()
	t, ctx := s.w.t, s.w.t.Context()
	_, _, err := s.restore(name, fmt.Sprint(number))
	wantRefusal(t, "the restore of a number", err, "is no moment")
	if _, err := s.volume(name).PointInTime().LookBack(ctx, fmt.Sprint(number)); err == nil || !strings.Contains(err.Error(), "is no moment") {
		t.Errorf("a look at number %d: %v", number, err)
	}
	if r := s.wantRestored(name, at, before); r.Unfinished == "" {
		t.Errorf("the restore does not say that it stops early: %+v", r)
	}
	s.want(name, at, before)
	list, err := s.operator().Archives(ctx, client.ArchivePlace{}, s.volume(name).UUID().String())
	s.must(list, err)
	for _, x := range list.Volumes[0].Spans {
		if x.FirstNumber <= uint64(number) && uint64(number) <= x.LastNumber {
			t.Errorf("number %d is listed in %+v", number, x)
		}
	}
}

func (s *site) keepHistory(name string) {
	s.must(s.operator().Set(s.w.t.Context(), name, client.SetRequest{HistorySeconds: new(int64(3600))}))
}

// Bug: half a rollback was restored, and a base of it was stored.
func TestHalfARollbackIsNoMoment(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		a := w.a
		a.create("db", 8<<20)
		a.keepHistory("db")
		a.put("db", 1, 0, 1)
		a.snapshot("db", client.SnapshotRequest{Name: "good"})
		a.put("db", 2, 0, 1)
		a.awaitArchived("db")
		v := a.volume("db")
		a.Servers[0].Host().OnRollback(func(ctx context.Context, v *volume.Volume, _ *writers.Rollback) (*volume.RollbackStall, error) {
			conn, err := v.ConnectSelf(ctx, volume.RollbackIdentity)
			if err == nil {
				defer conn.Close()
				err = (&servertest.Conn{Conn: conn, Cluster: a.Cluster}).Change(volume.OpWrite, 0, stamped(1), slotBytes)
				<-ctx.Done()
			}
			return nil, err
		})
		a.must(nil, v.CommitChecked(w.t.Context(), writers.Rollback{Name: "undo", To: record.Seq(a.snapshots("db")["good"].Seq)}.Begin(), nil))
		time.Sleep(5 * time.Minute) // a base is due meanwhile
		half, at := v.State().Committed, instant()
		a.wantRestored("db", "", row(2, 2))
		a.wantNoMoment("db", half, at, row(2, 2))

		a.Kill(0)
		a.startAll()
		w.await("the end of the rollback", func() bool { return a.volume("db").PendingRollback() == nil })
		a.awaitArchived("db")
		a.wantRestored("db", "", row(1, 1))
		a.wantNoMoment("db", half, at, row(2, 2))
	})
}

func TestInterruptedInitIsNoMomentUntilItIsRepeated(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		a, b, ctx := w.a, w.b, w.t.Context()
		load := func(stamp uint16) {
			file := filepath.Join(t.TempDir(), "disk")
			a.must(nil, os.WriteFile(file, stamped(stamp), 0o600))
			a.must(a.operator().Init(ctx, "db", client.InitRequest{Content: client.InitCopy, From: file}))
			a.awaitArchived("db")
		}
		a.create("db", 8<<20)
		a.keepHistory("db")
		load(1)
		b.follow(client.FollowRequest{})
		b.awaitFollowed(a, "db")

		v := a.volume("db")
		a.must(nil, v.CommitChecked(ctx, writers.BeginLoad(), nil))
		conn, err := v.AttachSelf(ctx, volume.InitIdentity, 0, 1<<60)
		a.must(conn, err)
		a.must(nil, (&servertest.Conn{Conn: conn, Cluster: a.Cluster}).Change(volume.OpTrim, 0, nil, slotBytes))
		a.must(nil, conn.Close())
		a.awaitArchived("db")
		half, at := v.State().Committed, instant()
		_, err = a.operator().Snapshot(ctx, "db", client.SnapshotRequest{Name: "half"})
		wantRefusal(t, "a snapshot", err, "only a part of its content")
		a.wantNoMoment("db", half, at, row(1))
		w.await("half of the init at the standby", func() bool { return b.content("db", "") == "" })
		time.Sleep(time.Minute)
		b.want("db", writers.ConsistentSnapshot, row(1))

		load(2)
		a.wantRestored("db", "", row(2))
		a.wantNoMoment("db", half, at, row(1))
		b.awaitFollowed(a, "db")
		b.want("db", "", row(2))
	})
}

// Bug: the steps by which a returning site caught up could be restored.
func TestTimeAsAStandbyIsNoMoment(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		a.keepHistory("db")
		b.activate(client.ActivateRequest{All: true})
		a.put("db", 2, 0, 8)
		b.put("db", 3, 1)
		b.awaitArchived("db")
		a.awaitState("db", client.StandbySuperseded)
		a.awaitArchived("db")
		first := a.volume("db").State().Committed
		a.follow(client.FollowRequest{})
		a.awaitFollowed(b, "db")
		a.activate(client.ActivateRequest{All: true})
		a.awaitArchived("db")
		v := a.volume("db")
		for number := first + 3; number < v.Standby().Ended; number++ {
			_, err := a.operator().PlanRestore(w.t.Context(), "new", client.FromArchiveRequest{Volume: v.UUID().String(), To: fmt.Sprint(number)})
			if err == nil {
				t.Errorf("number %d of %d..%d can be restored", number, first, v.Standby().Ended)
			}
		}
		a.wantRestored(v.UUID().String(), "", row(1, 3))
	})
}
