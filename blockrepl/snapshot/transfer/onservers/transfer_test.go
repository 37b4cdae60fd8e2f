package travel_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

const volumeBytes = 8 << 20

// lab is three servers with a model of their volume and its snapshots. a leads at first.
type lab struct {
	*servertest.Cluster
	r     *rand.Rand
	conn  *servertest.Conn
	now   []byte
	held  map[string][]byte
	pages atomic.Int64
}

func inLab(t *testing.T, change func(*servertest.Cluster), body func(l *lab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &lab{Cluster: servertest.NewDiskCluster(t, 3, nil), r: servertest.Seeded(t), now: make([]byte, volumeBytes), held: map[string][]byte{}}
		if l.Volume.Size = volumeBytes; change != nil {
			change(l.Cluster)
		}
		l.Start(0, 1, 2)
		l.AwaitHealthy(0, 1, 2)
		l.conn = l.Connect(0, "db1")
		body(l)
	})
}

func (l *lab) write(off int64, n int) {
	copy(l.now[off:], servertest.Noise(l.r, n))
	l.conn.Write(off, l.now[off:off+int64(n)])
}

func (l *lab) take(i int, name string) {
	l.Snapshot(i, name)
	l.held[name] = bytes.Clone(l.now)
}

// exclude kills server i, and has a continue without it.
func (l *lab) exclude(i int) {
	l.T.Helper()
	l.Kill(i)
	l.Must(nil, l.Forget(0, l.Addrs[i].ID.String(), true))
}

// renew replaces server i by an empty one, and waits until that is in sync.
func (l *lab) renew(i int) {
	l.T.Helper()
	l.exclude(i)
	l.Must(nil, os.RemoveAll(l.Options(i).DataDir))
	l.Start(i)
	l.awaitInSync(0, i)
}

func (l *lab) awaitInSync(master, i int) {
	l.T.Helper()
	l.Await(master, "with the server", func(s client.VolumeStatus) bool { return slices.Contains(s.InSync, l.Addrs[i].ID.String()) })
}

// wantAll waits until server i has exactly the model's snapshots, and compares their contents.
func (l *lab) wantAll(i int) {
	l.T.Helper()
	own := l.Vol(i).PointInTime()
	l.Await(i, "with all snapshots", func(s client.VolumeStatus) bool { return s.Snapshots == nil && len(own.Snapshots()) == len(l.held) })
	for _, b := range own.Snapshots() {
		v, err := own.LookAt(l.T.Context(), b.Seq)
		if err != nil {
			l.T.Fatal(err)
		}
		got := make([]byte, v.Size)
		if err := v.ReadAt(got, 0); err != nil || !bytes.Equal(got, l.held[b.Name]) {
			l.T.Errorf("snapshot %s on %s is not what the volume held: %v", b.Name, l.Addrs[i].ID, err)
		}
		v.Close()
	}
}

// servePages counts the pages that server i sends. Those beyond the limit are refused.
func (l *lab) servePages(i int, limit int64) {
	l.Servers[i].Intercept(func(_ context.Context, c relay.Call, serve func() error) error {
		if c.Path == transfer.PageRoute.Path && l.pages.Add(1) > limit {
			l.pages.Add(-1)
			return errors.New("no more pages")
		}
		return serve()
	})
}

func (l *lab) eventsOf(i int, kind client.EventKind) []client.StateChange {
	return slices.DeleteFunc(l.Servers[i].Events(), func(e client.StateChange) bool { return e.Kind != kind })
}

func (l *lab) remove(i int, name string) {
	l.Must(l.Operator(i).Snapshot(l.T.Context(), l.Volume.Name, client.SnapshotRequest{Name: name, Remove: true}))
	delete(l.held, name)
}

func TestNewCopyGetsSnapshotsWithTheirChangesAndHolds(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.write(0, 2<<20)
		const count = 12
		for i := range count {
			l.take(0, fmt.Sprint("m", i))
			l.write(int64(i)<<16, 4096)
			l.conn.Write(4<<20, l.now[:4096]) // the same bytes each time, which only a list of writes shows
			copy(l.now[4<<20:], l.now[:4096])
		}
		l.Must(l.Operator(0).Snapshot(l.T.Context(), l.Volume.Name, client.SnapshotRequest{Name: "m3", Hold: true, Existing: true}))
		l.renew(1)
		l.write(7<<20, 8192)
		l.wantAll(1)
		if got, most := l.Vol(1).SnapshotTransfer().Received(), uint64(count*10<<10+16<<10); got > most {
			l.T.Errorf("%d bytes were fetched, want at most %d", got, most)
		}
		if !slices.EqualFunc(l.Vol(0).PointInTime().Snapshots(), l.Vol(1).PointInTime().Snapshots(), func(a, b snapshot.Snapshot) bool { return a.Same(b) && a.Hold == b.Hold }) {
			l.T.Errorf("b has %+v", l.Vol(1).PointInTime().Snapshots())
		}
		for _, pair := range [][2]string{{"m1", "m2"}, {"m0", "m11"}, {"m5", ""}} {
			want, err1 := l.Vol(0).PointInTime().Diff(l.T.Context(), pair[0], pair[1], 0)
			got, err2 := l.Vol(1).PointInTime().Diff(l.T.Context(), pair[0], pair[1], 0)
			if err := errors.Join(err1, err2); err != nil || !slices.Equal(got.Extents, want.Extents) {
				l.T.Errorf("changes of %q are %v, want %v: %v", pair, got.Extents, want.Extents, err)
			}
		}
	})
}

func TestFetchContinuesAfterARestartAndFromAnotherServer(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.write(0, 6<<20)
		l.take(0, "old")
		l.write(0, 6<<20)
		l.Hide(0, transfer.PageRoute.Path)
		l.servePages(2, 4)
		l.renew(1)
		st := l.Await(1, "stuck", func(s client.VolumeStatus) bool {
			return s.State == client.StateDegraded && s.Next != "" && s.Snapshots != nil
		})
		if !strings.Contains(st.Reason, "snapshot old cannot be fetched") || len(l.Vol(1).PointInTime().Snapshots()) > 0 {
			l.T.Errorf("with a part of the snapshot: %q, %+v", st.Reason, l.Vol(1).PointInTime().Snapshots())
		}
		l.Kill(1)
		l.Hide(2, transfer.PageRoute.Path)
		l.servePages(0, 100)
		l.Start(1)
		if l.wantAll(1); l.pages.Load() != 6 {
			l.T.Errorf("%d pages were sent for 6 MiB", l.pages.Load())
		}
	})
}

// soleHolder leaves c as the only server with the content of snapshot "old". a leads.
func (l *lab) soleHolder() {
	l.write(0, 1<<20)
	l.take(0, "old")
	l.write(4096, 64<<10)
	l.wantAll(2)
	l.Hide(2, transfer.PageRoute.Path)
	l.loseSnapshotsOnAAndB()
	l.awaitInSync(0, 2)
}

// loseSnapshotsOnAAndB leaves a and b with the list of snapshots, but without their contents.
func (l *lab) loseSnapshotsOnAAndB() {
	l.Hide(0, transfer.PageRoute.Path)
	l.renew(1)
	l.Await(1, "aware of it", func(s client.VolumeStatus) bool { return s.Snapshots != nil })
	l.Stop(0, false)
	l.offline(0, func(j *journal.Journal, id record.VolumeID) error { return j.DropVolume(datadir.SnapshotLogID(id)) })
	l.Start(0)
	l.awaitInSync(0, 1)
	l.conn = l.Connect(0, "db1")
	l.Await(0, "aware of it", func(s client.VolumeStatus) bool { return s.Snapshots != nil })
}

// offline changes the journal of a stopped server.
func (l *lab) offline(i int, change func(*journal.Journal, record.VolumeID) error) {
	o := l.Options(i)
	j, err := o.OpenJournal(journal.Options{Dir: datadir.JournalDir(o.DataDir)})
	if err != nil {
		l.T.Fatal(err)
	}
	l.Must(nil, errors.Join(change(j, l.Vol((i+1)%3).UUID()), j.Close()))
}

func TestLostSnapshotIsReportedUntilItIsRemoved(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.soleHolder()
		l.exclude(2)
		l.Await(0, "naming c", func(s client.VolumeStatus) bool { return strings.Contains(s.Reason, "only c may have") })
		if time.Sleep(time.Minute); len(l.eventsOf(0, client.EventSnapshotLost)) > 0 {
			l.T.Error("a snapshot counts as lost while its server is only away")
		}
		l.Must(nil, os.RemoveAll(l.Options(2).DataDir))
		l.Start(2)
		lost := func(s client.VolumeStatus) bool {
			return s.State == client.StateDegraded && s.Snapshots != nil && slices.Equal(s.Snapshots.Lost, []string{"old"}) && len(s.InSync) == 3
		}
		l.Await(0, "reporting the loss", lost)
		if time.Sleep(time.Minute); len(l.eventsOf(0, client.EventSnapshotLost)) != 1 {
			l.T.Errorf("events: %+v", l.eventsOf(0, client.EventSnapshotLost))
		}
		l.Stop(0, false)
		l.Start(0)
		for i := range 3 {
			l.Await(i, "reporting the loss", lost)
		}
		if list, err := l.Operator(1).Snapshots(l.T.Context(), l.Volume.Name); err != nil || len(list.Snapshots) != 1 || !list.Snapshots[0].Lost {
			l.T.Errorf("the list is %+v: %v", list, err)
		}
		l.remove(1, "old")
		l.AwaitHealthy(0, 1, 2)
	})
}

func TestRemovingTheLastHolderNamesItsSnapshot(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.soleHolder()
		remove := func(q client.MemberRequest) (string, error) {
			r, err := l.Operator(0).Member(l.T.Context(), l.Volume.Name, q)
			return fmt.Sprint(r.Note, err), err
		}
		if text, err := remove(client.MemberRequest{Server: "b", DryRun: true}); err != nil || strings.Contains(text, "bookmark") {
			l.T.Errorf("dry run for b: %s", text)
		}
		for _, q := range []client.MemberRequest{{Server: "c", DryRun: true}, {Server: "c"}, {Server: "c", Yes: true}, {Server: "c", AcceptLoss: true}} {
			if text, err := remove(q); !strings.Contains(text, "snapshot old") || (err == nil) != (q.DryRun || q.AcceptLoss) {
				l.T.Errorf("%+v: %s", q, text)
			}
		}
	})
}

// Bug: the removal of a server that was off needed no flag, although only that server had a snapshot.
func TestLastHolderNeedsAFlagForItsRemovalWhileOff(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.soleHolder()
		time.Sleep(5 * time.Second) // until the copies have polled
		if only := l.Status(0).Findings[0].OnlyOn; !slices.Equal(only, []string{"c"}) {
			l.T.Errorf("the snapshot is only on %v, want c", only)
		}
		l.exclude(2)
		_, err := l.Operator(0).Member(l.T.Context(), l.Volume.Name, client.MemberRequest{Server: "c", Yes: true})
		if err == nil || !strings.Contains(err.Error(), "--accept-loss") {
			l.T.Fatalf("got %v, want a refusal", err)
		}
		l.Must(l.Operator(0).Member(l.T.Context(), l.Volume.Name, client.MemberRequest{Server: "c", AcceptLoss: true}))
	})
}

func TestLastHolderOfAHeldSnapshotStaysUntilThatIsRemoved(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.soleHolder()
		l.Must(l.Operator(0).Snapshot(l.T.Context(), l.Volume.Name, client.SnapshotRequest{Name: "old", Hold: true, Existing: true}))
		l.Await(2, "with the hold", func(client.VolumeStatus) bool { return l.Vol(2).PointInTime().Snapshots()[0].Hold })
		for _, role := range []string{"", client.RoleWitness} {
			_, err := l.Operator(0).Member(l.T.Context(), l.Volume.Name, client.MemberRequest{Server: "c", Role: role, Yes: true, AcceptLoss: true})
			if err == nil || !strings.Contains(err.Error(), "held snapshot old") {
				l.T.Fatalf("role %q: %v", role, err)
			}
		}
		l.Must(l.Operator(0).Snapshot(l.T.Context(), l.Volume.Name, client.SnapshotRequest{Name: "old", Existing: true}))
		l.remove(0, "old")
		l.Must(l.Operator(0).Member(l.T.Context(), l.Volume.Name, client.MemberRequest{Server: "c", Yes: true}))
	})
}

// Bug: a copy that had become the witness listed the snapshots of that moment for good.
func TestWitnessListsOnlyTheSnapshotsOfTheCopies(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.write(0, 4096)
		l.take(0, "old")
		l.wantAll(2)
		l.Must(l.Operator(0).Member(l.T.Context(), l.Volume.Name, client.MemberRequest{Server: "c", Role: client.RoleWitness, Yes: true}))
		l.Await(2, "a witness", func(client.VolumeStatus) bool { return !l.Vol(2).State().HasCopy })
		l.Stop(2, false)
		l.Start(2)
		l.remove(0, "old")
		l.Await(2, "following a", func(s client.VolumeStatus) bool { return s.State == client.StateHealthy })
		l.Await(1, "without the snapshot", func(client.VolumeStatus) bool { return len(l.Vol(1).PointInTime().Snapshots()) == 0 })
		line := l.Vol(2).PointInTime()
		if len(line.Snapshots()) != 1 {
			l.T.Fatal("the witness has no stale snapshot, so the test shows nothing")
		}
		if list := line.AllSnapshots(l.T.Context()); len(list.Snapshots)+len(list.Missing) > 0 {
			l.T.Errorf("the witness lists %+v", list)
		}
		if line.IsStale(l.T.Context(), &client.VolumeSnapshots{Silent: map[string]string{"b": "no link"}}) {
			l.T.Error("the witness doubts the master's list")
		}
	})
}

// outrun writes more than the servers keep for one that is away.
func (l *lab) outrun() {
	first := l.Status(0).Last
	for range 200 {
		l.write(int64(4096*l.r.IntN(400)), 32<<10)
	}
	l.Await(0, "trimmed", func(s client.VolumeStatus) bool { return s.FirstKept > first+50 })
}

func keepLittle(c *servertest.Cluster) { c.Volume.Keep = 1 << 20 }

// The returning server has missed the writes, so the contents are compared.
func TestResyncWaitsForASnapshotThatOnlyItsServerHas(t *testing.T) {
	inLab(t, keepLittle, func(l *lab) {
		l.soleHolder()
		l.Stop(2, false)
		l.Must(nil, l.Forget(0, "c", true))
		l.outrun()
		l.take(0, "new")
		l.write(0, 8192)
		l.Start(2)
		l.awaitInSync(0, 2)
		for i := range 3 {
			l.wantAll(i)
		}
	})
}

func TestServerThatWasAwayRevivesNoSnapshot(t *testing.T) {
	for name, resynced := range map[string]bool{"catches up": false, "is resynced": true} {
		t.Run(name, func(t *testing.T) {
			inLab(t, keepLittle, func(l *lab) {
				l.take(0, "removed")
				l.Must(l.Operator(0).Snapshot(l.T.Context(), l.Volume.Name, client.SnapshotRequest{Name: "expired", KeepSeconds: 100}))
				l.take(0, "kept")
				time.Sleep(time.Second)
				l.exclude(2)
				l.remove(0, "removed")
				if time.Sleep(110 * time.Second); resynced {
					l.outrun()
				}
				l.Stop(1, false) // so that it asks c for its list
				l.Start(2, 1)
				l.AwaitHealthy(0, 1, 2)
				time.Sleep(10 * time.Second)
				for i := range 3 {
					if list := l.Vol(i).PointInTime().OwnSnapshots(); len(list.Snapshots) != 1 || len(list.Missing) > 0 {
						l.T.Errorf("server %s has %+v, and misses %+v", l.Addrs[i].ID, list.Snapshots, list.Missing)
					}
				}
			})
		})
	}
}

// damageSnapshotOnB takes the snapshot "old", and spoils its old contents on b.
func (l *lab) damageSnapshotOnB() {
	l.write(0, 64<<10)
	l.take(0, "old")
	l.write(0, 64<<10)
	l.wantAll(1)
	l.Stop(1, false)
	l.offline(1, func(j *journal.Journal, id record.VolumeID) error { // as if the image had been unreadable
		log, err := j.Log(datadir.SnapshotLogID(id))
		if err != nil {
			return err
		}
		h, err := log.Header(log.First())
		lost := record.NewTrim(h.Offset, h.Length)
		lost.Volume, lost.Attachment = h.Volume, h.Attachment
		lost.Seal(h.Epoch, log.Begin(), h.Time)
		_, refusal := log.Write(journal.Batch{Cut: &journal.Cut{After: log.Begin()}, Records: []*record.Record{lost}})
		return errors.Join(err, refusal)
	})
	l.Start(1)
	l.AwaitHealthy(0, 1, 2)
}

func TestScrubFindsADamagedSnapshotThatNobodyReads(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.damageSnapshotOnB()
		time.Sleep(time.Minute)
		if n := l.Vol(1).SnapshotTransfer().Received(); n > 0 {
			l.T.Fatalf("b fetched %d bytes before the scrub", n)
		}
		if _, err := l.Vol(0).Verify(l.T.Context(), client.VerifyRequest{}); err != nil {
			l.T.Fatal(err)
		}
		l.Await(1, "repaired", func(client.VolumeStatus) bool { return l.Vol(1).SnapshotTransfer().Received() > 0 })
		l.wantAll(1)
	})
}

func TestDamagedSnapshotIsReadElsewhereAndFetchedAgain(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.damageSnapshotOnB()
		old, err := l.Vol(1).PointInTime().LookBack(l.T.Context(), "old")
		if err != nil {
			l.T.Fatal(err)
		}
		defer old.Close()
		got := make([]byte, 64<<10)
		if err := old.ReadAt(l.T.Context(), got, 0); err != nil || !bytes.Equal(got, l.held["old"][:len(got)]) {
			l.T.Errorf("the reader got other content: %v", err)
		}
		l.Await(1, "repaired", func(client.VolumeStatus) bool { return l.Vol(1).SnapshotTransfer().Received() > 0 })
		l.wantAll(1)
	})
}

// Bug: a master that had joined after a server left resynced that one, although the others had kept its records.
func TestMasterBorrowsTheRecordsThatAReturningServerLacks(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.take(0, "old")
		l.wantAll(2)
		l.exclude(2)
		for i := range 300 {
			l.write(int64(i)<<14, 16<<10)
		}
		l.renew(1)
		if p, err := l.Promote(1, replica.Promote{}); err != nil || !p.Allowed {
			l.T.Fatalf("promote: %+v, %v", p, err)
		}
		l.Start(2)
		l.awaitInSync(1, 2)
		if resyncs := l.eventsOf(2, client.EventResync); len(resyncs) > 0 {
			l.T.Errorf("c was resynced: %+v", resyncs)
		}
		l.WantVolume(l.now, 0, 1, 2)
		l.wantAll(2)
	})
}

func TestEachOfAThousandSnapshotsCostsOneSmallPage(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a thousand snapshots")
	}
	inLab(t, func(c *servertest.Cluster) { c.Volume.Size = 4 << 20 }, func(l *lab) {
		const count = 1000
		l.write(0, 4<<20)
		l.exclude(2)
		l.exclude(1)
		for i := range count {
			l.Snapshot(0, fmt.Sprint("m", i))
			l.write(int64(i)*4096, 4096)
		}
		l.servePages(0, 2*count)
		l.Must(nil, os.RemoveAll(l.Options(1).DataDir))
		l.Start(1)
		l.Await(1, "with all snapshots", func(client.VolumeStatus) bool { return len(l.Vol(1).PointInTime().Snapshots()) == count })
		time.Sleep(time.Minute)
		if bytes := l.Vol(1).SnapshotTransfer().Received(); l.pages.Load() != count || bytes > count*4500 {
			l.T.Errorf("%d pages had %d bytes", l.pages.Load(), bytes)
		}
	})
}
