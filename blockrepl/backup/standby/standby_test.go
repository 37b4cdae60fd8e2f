package standby_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// followed runs f on two sites of n servers, of which b has caught up with a's volume db. Slot 0 holds stamp 1.
func followed(t *testing.T, n int, f func(w *world, a, b *site)) {
	inWorld(t, 1, n, func(w *world) {
		w.a.create("db", 8<<20)
		w.a.put("db", 1, 0)
		w.a.awaitArchived("db")
		w.b.follow(client.FollowRequest{})
		w.b.awaitFollowed(w.a, "db")
		f(w, w.a, w.b)
	})
}

// row returns the content with these stamps in its first slots.
func row(list ...uint16) (c stamps) {
	for slot, stamp := range list {
		c = c.with(slot, stamp)
	}
	return c
}

func wantRefusal(t *testing.T, what string, err error, text string) {
	t.Helper()
	if _, refused := errors.AsType[*client.CommandError](err); !refused || !strings.Contains(err.Error(), text) {
		t.Errorf("%s: got %v, want a refusal with %q", what, err, text)
	}
}

func TestStandbyFollowsSizeOptionsSnapshotsAndName(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		a, b, ctx := w.a, w.b, w.t.Context()
		a.create("db", 8<<20)
		a.put("db", 1, 0)
		a.snapshot("db", client.SnapshotRequest{Name: "early", Hold: true})
		a.put("db", 2, 0, 1)
		a.awaitArchived("db")
		b.follow(client.FollowRequest{})
		b.awaitFollowed(a, "db")

		a.snapshot("db", client.SnapshotRequest{Name: "late"})
		a.must(a.operator().Resize(ctx, "db", client.ResizeRequest{SizeBytes: 12 << 20}))
		a.put("db", 3, 20)
		a.must(a.operator().Set(ctx, "db", client.SetRequest{Label: new("orders"), IOPS: new(int64(500)), HistorySeconds: new(int64(3600))}))
		a.create("empty", 1<<20)
		w.await("the options, the snapshots and the new volume", func() bool {
			st := b.status("db")
			return st.Label == "orders" && st.History != nil && b.snapshots("db")["early"].Held && b.snapshots("db")["late"].Name != "" && b.leader("empty") != nil
		})
		b.awaitFollowed(a, "db")
		b.want("db", "", row(2, 2).with(20, 3))
		b.want("db", "early", row(1))
		b.want("db", "late", row(2, 2))
		if got, want := b.snapshots("db")["late"].Time, a.snapshots("db")["late"].Time; !got.Equal(want) {
			w.t.Errorf("the copy of a snapshot has the time %v, want %v", got, want)
		}

		b.snapshot("db", client.SnapshotRequest{Name: "drill"})
		b.must(b.operator().Clone(ctx, "db", client.CloneRequest{To: "test", At: "drill"}, func(client.WorkStatus) {}))
		b.put("test", 4, 0) // a clone is no standby
		b.want("test", "", row(4, 2).with(20, 3))

		a.snapshot("db", client.SnapshotRequest{Name: "late", Remove: true})
		a.snapshot("db", client.SnapshotRequest{Name: "early", Existing: true})
		a.must(a.operator().Rename(ctx, "db", client.RenameRequest{To: "orders"}))
		w.await("the removal, the release and the name", func() bool {
			return b.leader("orders") != nil && b.snapshots("orders")["late"].Name == "" && !b.snapshots("orders")["early"].Held
		})
		if b.snapshots("orders")["drill"].Name == "" {
			w.t.Error("the standby's own snapshot is gone")
		}
		for _, v := range b.activate(client.ActivateRequest{All: true}) {
			if v.Failure != "" || v.Incomplete != "" || !b.takesWriters(v.Volume) {
				w.t.Errorf("activation: %+v", v)
			}
		}
	})
}

func TestOnlyTheFollowerChangesAStandby(t *testing.T) {
	followed(t, 2, func(w *world, a, b *site) {
		t, ctx, v := w.t, w.t.Context(), b.volume("db")
		a.snapshot("db", client.SnapshotRequest{Name: "theirs"})
		b.awaitFollowed(a, "db")
		for _, srv := range b.Servers {
			conn, err := srv.Volume("db").Connect(ctx, volume.ClientInfo{Addr: "test", Identity: writers.FollowerIdentity, Takeover: true})
			if b.must(conn, err); !conn.ReadOnly() {
				t.Errorf("server %s offers the standby to a writer", srv.ID())
			}
			conn.Close()
		}
		if conn, err := v.AttachSelf(ctx, volume.InitIdentity, 0, 1<<60); err == nil { // as a server would that lags
			conn.Close()
			t.Error("the master admits a writer")
		}
		_, err := b.operator().Resize(ctx, "db", client.ResizeRequest{SizeBytes: 16 << 20})
		wantRefusal(t, "resize", err, "is a standby")
		_, err = b.operator().Rollback(ctx, "db", client.RollbackRequest{To: "theirs"})
		wantRefusal(t, "rollback", err, "is a standby")
		_, err = b.operator().Snapshot(ctx, "db", client.SnapshotRequest{Name: "theirs", Existing: true, Hold: true})
		wantRefusal(t, "hold", err, "follows its source's")
	})
}

// stall ends the first site, and leaves the standby in a stretch: it has grown, and copied all objects of a base but the last.
func stall(w *world, a, b *site) {
	b.faults(storeGone)
	a.must(a.operator().Resize(w.t.Context(), "db", client.ResizeRequest{SizeBytes: 16 << 20}))
	last := bytes.Repeat(stamped(2), archive.ChunkBytes/slotBytes) // a whole chunk is an object of its own
	conn, err := a.connect("db", volume.ClientInfo{Identity: "db"})
	a.must(conn, err)
	a.must(nil, conn.Change(volume.OpWrite, 3*archive.ChunkBytes, last, archive.ChunkBytes))
	leave(conn)
	a.put("db", 2, 0)
	a.put("db", 4, 16)
	a.put("db", 3, 1)
	time.Sleep(5 * time.Minute) // for the next base
	a.killAll()
	w.bucket.Lose("/records/", func(all []string) []string { return all })
	b.broken.Store(fmt.Sprintf("volumes/%s/chunks/%x", b.status("db").Standby.SourceUUID, sha256.Sum256(last)))
	b.faults(archivetest.Faults{})
	w.await("a stretch", func() bool {
		return b.volume("db").Standby().DirtyInterval != nil && b.content("db", "") == row(2, 3).with(16, 4)
	})
	b.faults(storeGone)
}

func TestActivationInADirtyIntervalReturnsToTheLastConsistentState(t *testing.T) {
	followed(t, 3, func(w *world, a, b *site) {
		before := b.status("db").Standby.Number
		stall(w, a, b)
		_, err := b.operator().Snapshot(w.t.Context(), "db", client.SnapshotRequest{Name: "mixed"})
		wantRefusal(w.t, "a snapshot", err, "between two states")
		_, err = b.operator().Snapshot(w.t.Context(), "db", client.SnapshotRequest{Name: writers.ConsistentSnapshot, Remove: true})
		wantRefusal(w.t, "the removal of the last whole state", err, "is a standby")
		b.want("db", "-0s", row(1))

		b.Kill(int(b.volume("db").State().Epoch.Server[0] - 'a'))
		got := b.activate(client.ActivateRequest{All: true})[0]
		if got.Failure != "" || got.Number != before || !strings.Contains(got.Incomplete, "cannot be read") {
			w.t.Fatalf("activation: %+v, want number %d", got, before)
		}
		b.want("db", "", row(1))
		b.put("db", 9, 2)
		if again := b.activate(client.ActivateRequest{All: true})[0]; !again.Already || again.Number != before || len(b.snapshots("db")) > 0 {
			w.t.Errorf("second activation: %+v, snapshots %v", again, b.snapshots("db"))
		}
		b.want("db", "", row(1, 0, 9))
	})
}

func TestDirtyIntervalOffersNoMoment(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		// Without a history, the journal soon drops the records that such a moment needs.
		a.must(a.operator().Set(w.t.Context(), "db", client.SetRequest{HistorySeconds: new(int64(3600))}))
		w.await("the standby's history", func() bool { return b.status("db").History != nil })
		stall(w, a, b)
		b.want("db", "-0s", row(1))
	})
}

func TestStandbyWaitsOutARollbackOfItsSource(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		a.snapshot("db", client.SnapshotRequest{Name: "good"})
		a.put("db", 2, 0, 8)
		v, hold := a.volume("db"), make(chan struct{})
		defer close(hold)
		a.Servers[0].Host().OnRollback(func(ctx context.Context, v *volume.Volume, _ *writers.Rollback) (*volume.RollbackStall, error) {
			conn, err := v.ConnectSelf(ctx, volume.RollbackIdentity)
			if err == nil {
				defer conn.Close()
				err = (&servertest.Conn{Conn: conn, Cluster: a.Cluster}).Change(volume.OpTrim, 8*slotApart, nil, slotBytes)
				<-hold
			}
			return nil, err
		})
		a.must(nil, v.CommitChecked(w.t.Context(), writers.Rollback{Name: "undo", To: record.Seq(a.snapshots("db")["good"].Seq)}.Begin(), nil))
		w.await("half of the rollback at the standby", func() bool { return b.content("db", "") == row(2) })
		if got := b.activate(client.ActivateRequest{All: true})[0]; !strings.Contains(got.Incomplete, "rollback") {
			w.t.Errorf("activation: %+v", got)
		}
		b.want("db", "", row(2).with(8, 2))
	})
}

func TestStandbyKeepsWritesThatTheStoreHasLost(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		a.snapshot("db", client.SnapshotRequest{Name: "old"})
		a.awaitArchived("db")
		var old []string
		w.bucket.Lose("/records/", func(all []string) []string { old = all; return nil })
		a.put("db", 2, 0)
		b.awaitFollowed(a, "db")
		a.killAll()
		w.bucket.Lose("/records/", func(all []string) []string { return all[len(old):] })
		// A snapshot that the standby lacks takes it on a detour, from which only older records lead on.
		b.must(nil, b.volume("db").PointInTime().CommitSnapshot(w.t.Context(), writers.Snapshot{Name: "old", Remove: true}))
		b.killAll()
		b.startAll()
		w.await("the snapshot", func() bool { return b.snapshots("db")["old"].Name != "" })
		time.Sleep(time.Minute)
		b.activate(client.ActivateRequest{All: true})
		b.want("db", "", row(2))
		b.want("db", "old", row(1))
	})
}

func TestIdleSourceAndDeadArchiveLookDifferent(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		time.Sleep(10 * time.Minute)
		if st := b.status("db").Standby; st.Late || st.LagSeconds != 0 || st.SilentSeconds > 2*archive.HeartbeatEvery.Seconds() {
			w.t.Errorf("an idle source: %+v", st)
		}
		a.put("db", 2, 0)
		for range 30 {
			if st := b.status("db").Standby; st.LagSeconds > 2*archive.HeartbeatEvery.Seconds() {
				w.t.Fatalf("one write after a long rest: %+v", st)
			}
			time.Sleep(time.Second)
		}
		b.want("db", "", row(2))
		a.faults(storeGone)
		time.Sleep(10 * time.Minute)
		if st := b.status("db"); !st.Standby.Late || st.Standby.SilentSeconds < 540 || !strings.Contains(st.Reason, "has not reached the archive") {
			w.t.Errorf("a dead archive: %+v, %s", st.Standby, st.Reason)
		}
	})
}

func TestRemovalIsShownAndNeverFollowed(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		old := b.volume("db")
		a.must(a.operator().Remove(w.t.Context(), "db", client.RemoveRequest{}))
		w.await("the removal in the status", func() bool { return b.status("db").Standby.Removed })
		a.create("db", 8<<20)
		a.put("db", 2, 1)
		b.awaitFollowed(a, "db")
		b.want(old.Name(), "", row(1))
		got := b.activate(client.ActivateRequest{All: true})
		if len(got) != 2 || got[0].Volume != "db" || got[0].Failure != "" || got[1].Skipped == "" || b.takesWriters(old.Name()) {
			w.t.Fatalf("activation: %+v", got)
		}
		b.want("db", "", row(0, 2))
		if got := b.activate(client.ActivateRequest{Volumes: []string{old.Name()}}); got[0].Failure != "" || !b.takesWriters(old.Name()) {
			w.t.Errorf("activation by name: %+v", got)
		}
	})
}

func TestPolicySelectsVolumesAndOutlivesEveryServer(t *testing.T) {
	inWorld(t, 1, 3, func(w *world) {
		t, a, b := w.t, w.a, w.b
		for _, name := range []string{"db-1", "web", "vol0", "mine"} {
			a.create(name, 1<<20)
			a.put(name, 1, 0)
			a.awaitArchived(name)
		}
		b.create("vol0", 1<<20) // as setup makes it
		b.create("mine", 1<<20)
		b.put("mine", 7, 0)
		q := client.FollowRequest{Patterns: []string{"db-*", "vol0", "mine"}, Copies: 2, DryRun: true}
		planned := b.follow(q)
		if time.Sleep(time.Minute); b.leader("db-1") != nil || !b.takesWriters("vol0") {
			t.Fatal("the dry run has changed something")
		}
		q.DryRun = false
		r := b.follow(q)
		aside := fmt.Sprintf("mine-%.8s", a.volume("mine").UUID())
		if got := fmt.Sprint(r.Volumes); got != fmt.Sprint(planned.Volumes) || len(r.Volumes) != 3 || r.Volumes[1].Volume != aside || r.Volumes[2].Action != client.FollowConverts {
			t.Fatalf("follow: %v, planned %v", got, planned.Volumes)
		}
		b.awaitFollowed(a, "vol0")
		b.want("mine", "", row(7))
		if st := b.status("db-1"); len(st.InSync) != 2 {
			t.Errorf("the standby has the copies %v, want 2", st.InSync)
		}

		b.killAll()
		b.Start(1, 2)
		a.create("db-2", 1<<20)
		a.put("db-2", 2, 0)
		b.awaitFollowed(a, "db-2")

		b.must(b.operator().Follow(t.Context(), client.FollowRequest{Stop: true}))
		b.awaitState("db-2", client.StandbyStopped)
		a.put("db-2", 3, 0)
		a.create("db-3", 1<<20)
		if time.Sleep(2 * time.Minute); b.leader("db-3") != nil || b.leader("web") != nil {
			t.Error("a volume has a standby that no order asks for")
		}
		b.want("db-2", "", row(2))
		b.activate(client.ActivateRequest{Volumes: []string{"db-2"}})
		b.want("db-2", "", row(3))
	})
}

func TestSupersededVolumeSparesItsClientsAndAdmitsNoOther(t *testing.T) {
	followed(t, 2, func(w *world, a, b *site) {
		t, ctx := w.t, w.t.Context()
		attached, err := a.connect("db", volume.ClientInfo{Identity: "vm", Token: 1}) // it has yet to write
		a.must(attached, err)
		b.activate(client.ActivateRequest{Volumes: []string{"db"}})
		a.awaitState("db", client.StandbySuperseded)
		attached.Write(slotApart, stamped(2))
		if st := a.status("db"); a.takesWriters("db") || !strings.Contains(st.Reason, "cluster two activated") {
			t.Errorf("the superseded volume takes a new writer, or says %q", st.Reason)
		}
		namesake := volume.ClientInfo{Identity: "vm", Token: 9, Begin: true}
		if readOnly, _, err := a.volume("db").Offers(ctx, namesake); err != nil || !readOnly {
			t.Errorf("a new client with the name of a spared one may write: %v", err)
		}
		attached.Close()
		attached, err = a.connect("db", volume.ClientInfo{Identity: "vm", Token: 2})
		a.must(attached, err)
		attached.Write(2*slotApart, stamped(3))

		b.awaitArchived("db")
		r, err := a.operator().Follow(ctx, client.FollowRequest{URL: "memory"})
		if err != nil || !strings.Contains(r.Volumes[0].Failure, "clients are attached: vm") {
			t.Errorf("follow with a client: %+v, %v", r, err)
		}
		leave(attached)
		if got := a.activate(client.ActivateRequest{All: true})[0]; !strings.Contains(got.Failure, "--accept-loss") || got.Cause != client.CauseNeedsOverride {
			t.Errorf("activation without a flag: %+v", got)
		}
		if time.Sleep(time.Minute); a.status("db").Standby.State != client.StandbySuperseded {
			t.Error("the standing order has chosen for the operator")
		}
		a.activate(client.ActivateRequest{Volumes: []string{"db"}, AcceptLoss: true})
		b.awaitState("db", client.StandbySuperseded)
		if !a.takesWriters("db") || b.takesWriters("db") {
			t.Error("the chosen volume takes no writer, or the other does")
		}
		a.want("db", "", row(1, 2, 3))
	})
}

func TestWayBackMovesAtMostTwiceWhatHasChanged(t *testing.T) {
	const chunks, slots = 12, archive.ChunkBytes / slotApart
	inWorld(t, 1, 1, func(w *world) {
		a, b := w.a, w.b
		a.create("db", chunks*archive.ChunkBytes)
		for i := range chunks {
			a.put("db", uint16(1+i), i*slots)
		}
		a.awaitArchived("db")
		b.follow(client.FollowRequest{})
		b.awaitFollowed(a, "db")
		a.faults(storeGone)
		a.put("db", 100, 1) // only the first site has this
		only := a.content("db", "")
		a.killAll()
		b.activate(client.ActivateRequest{All: true})
		b.put("db", 101, 3*slots)
		b.awaitArchived("db")
		b.put("db", 102, 5*slots)

		a.faults(archivetest.Faults{})
		a.startAll()
		a.awaitState("db", client.StandbySuperseded)
		time.Sleep(2 * time.Second) // virtual time, in which the started server checks its own backup
		a.chunks.Store(0)
		a.parts.Store(0)
		kept := a.follow(client.FollowRequest{}).Volumes[0].Snapshot
		a.awaitFollowed(b, "db")
		const changed = 3
		if moved := a.chunks.Load() + (a.parts.Load()+archive.ChunkBytes-1)/archive.ChunkBytes; moved == 0 || moved > 2*changed {
			w.t.Errorf("the way back has moved %d chunks, and %d have changed", moved, changed)
		}
		a.want("db", kept, only)
		if !a.snapshots("db")[kept].Held {
			w.t.Error("what only the first site had is not held")
		}

		b.put("db", 103, 7*slots)
		b.awaitArchived("db")
		want := b.content("db", "")
		if got := a.activate(client.ActivateRequest{All: true}); slices.ContainsFunc(got, func(v client.Activation) bool { return v.Failure+v.Incomplete != "" }) {
			w.t.Errorf("activation: %+v", got)
		}
		a.want("db", "", want)
		b.awaitState("db", client.StandbySuperseded)
		if time.Sleep(time.Minute); !a.takesWriters("db") {
			w.t.Error("the earlier successor supersedes the volume again")
		}
	})
}

func TestNewStandbyTakesNoWriterAndCannotBeActivated(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		a, b := w.a, w.b
		a.create("db", 1<<20)
		a.put("db", 1, 0)
		a.awaitArchived("db")
		b.follow(client.FollowRequest{})
		b.faults(storeGone)
		if b.takesWriters("db") {
			w.t.Error("a new standby takes a writer")
		}
		if got := b.activate(client.ActivateRequest{All: true})[0]; !strings.Contains(got.Failure, "first copy is not complete") {
			w.t.Errorf("activation: %+v", got)
		}
		b.faults(archivetest.Faults{})
		b.awaitFollowed(a, "db") // the refusal has not ended the order
	})
}

func TestMasterRefusesAStaleFollower(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		t, ctx, v := w.t, w.t.Context(), b.volume("db")
		b.must(b.operator().Follow(ctx, client.FollowRequest{Stop: true}))
		attach := func() *servertest.Conn {
			conn, err := v.AttachSelf(ctx, writers.FollowerIdentity, 0, 1<<60)
			b.must(conn, err)
			return &servertest.Conn{Conn: conn, Cluster: b.Cluster}
		}
		conn := attach()
		if conn.Change(volume.OpWrite, 0, stamped(2), 0) == nil {
			t.Error("a write outside a stretch is admitted")
		}
		conn.Close()

		consistent, next := *v.Standby(), *v.Standby()
		next.DirtyInterval = &writers.DirtyInterval{}
		conn = attach()
		stored, err := v.CommitStandby(ctx, next, writers.NoCommand, nil)
		b.must(stored, err)
		if _, err := v.CommitStandby(ctx, consistent, writers.NoCommand, nil); err == nil {
			t.Fatal("a state has replaced one that its sender had not seen")
		}
		conn.Close()
		time.Sleep(time.Second)
		consistent.Seq = stored.Seq
		if _, err := v.CommitStandby(ctx, consistent, writers.NoCommand, nil); err == nil {
			t.Error("a follower that is no longer the writer has ended a stretch")
		}
	})
}

func TestPlannedSwitchWaitsForALaggingList(t *testing.T) {
	inWorld(t, 2, 1, func(w *world) { // this store keeps the head current
		a, b := w.a, w.b
		a.create("db", 1<<20)
		a.put("db", 1, 0)
		a.awaitArchived("db")
		b.follow(client.FollowRequest{})
		b.awaitFollowed(a, "db")
		b.faults(archivetest.Faults{ListLag: 30 * time.Second})
		a.put("db", 2, 0)
		a.awaitArchived("db")
		if got := b.activate(client.ActivateRequest{All: true})[0]; got.Failure+got.Incomplete != "" {
			w.t.Errorf("activation: %+v", got)
		}
		b.want("db", "", row(2))
	})
}

func TestTwoActivatedStandbysSupersedeEachOther(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		c := w.newSite("three", 2, 1, 1)
		c.follow(client.FollowRequest{})
		c.awaitFollowed(a, "db")
		a.killAll()
		b.activate(client.ActivateRequest{All: true, IgnoreArchive: true})
		c.activate(client.ActivateRequest{All: true, IgnoreArchive: true})
		b.awaitState("db", client.StandbySuperseded)
		c.awaitState("db", client.StandbySuperseded)
		c.follow(client.FollowRequest{})
		b.activate(client.ActivateRequest{All: true, AcceptLoss: true})
		b.put("db", 2, 0)
		c.awaitFollowed(b, "db")
		c.want("db", "", row(2))
	})
}

func TestStandbyWithMoreCopiesThanItsSourceOutlivesAServer(t *testing.T) {
	inWorld(t, 1, 3, func(w *world) {
		a, b := w.a, w.b
		a.must(a.operator().Create(w.t.Context(), "db", client.CreateRequest{SizeBytes: 1 << 20, Copies: 1}))
		a.put("db", 1, 0)
		b.follow(client.FollowRequest{Copies: 3})
		b.awaitFollowed(a, "db")
		time.Sleep(time.Minute) // for the options
		b.Kill(int(b.volume("db").State().Epoch.Server[0] - 'a'))
		a.put("db", 2, 0)
		b.awaitFollowed(a, "db")
	})
}

func TestActivationNamesWhatTheStandbyLacks(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		t, ctx := w.t, w.t.Context()
		a.snapshot("db", client.SnapshotRequest{Name: "monday"})
		b.awaitFollowed(a, "db")
		time.Sleep(time.Minute) // for the description
		a.must(a.operator().Set(ctx, "db", client.SetRequest{Backup: new(false)}))
		w.await("backup=no in the status", func() bool { return strings.Contains(b.status("db").Reason, "backup=no") })
		b.must(b.operator().Follow(ctx, client.FollowRequest{Stop: true}))
		b.must(nil, b.volume("db").PointInTime().CommitSnapshot(ctx, writers.Snapshot{Name: "monday", Remove: true}))
		r, err := b.operator().Activate(ctx, client.ActivateRequest{All: true})
		if err != nil || !strings.Contains(r.Volumes[0].Incomplete, "backup=no") || !strings.Contains(fmt.Sprint(r.Warnings), "snapshots monday") {
			t.Errorf("activation: %+v, %v", r, err)
		}
		b.awaitArchived("db")
	})
}

func TestStandbyJoinsAndLeavesTheGroupOfItsSource(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		a, b, ctx := w.a, w.b, w.t.Context()
		a.create("db", 8<<20)
		a.must(a.operator().Set(ctx, "db", client.SetRequest{Group: new("vm1")}))
		a.put("db", 1, 0)
		a.awaitArchived("db")
		b.follow(client.FollowRequest{})
		awaitMembers := func(what string, want int) {
			w.await(what, func() bool {
				members, err := b.operator().Group(ctx, "vm1")
				return err == nil && len(members) == want
			})
		}
		awaitMembers("the standby joins the group", 1)
		a.must(a.operator().Set(ctx, "db", client.SetRequest{Group: new("")}))
		awaitMembers("the standby leaves the group", 0)
	})
}
