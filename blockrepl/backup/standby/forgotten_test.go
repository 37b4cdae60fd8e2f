package standby_test

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restorer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

var archivedStateHint = regexp.MustCompile(`--source (\S+) --at ([\w/]+)`)

func TestForgottenStateIsRestoredOnlyOnPurpose(t *testing.T) {
	(&world{tune: rareAudits}).begin(t, 1, 1, func(w *world) {
		a := w.a
		a.create(disk, 8*slotApart)
		a.put(disk, 1, 0)
		w.await("the backup", a.vouches)
		putBack := a.saveMachines()
		a.put(disk, 2, slices.Repeat([]int{1}, 20)...)
		a.snapshot(disk, client.SnapshotRequest{Name: "s"})
		a.snapshot(disk, client.SnapshotRequest{Name: "once"})
		time.Sleep(time.Minute) // virtual time, for the record that detaches the client
		w.await("the backup of the snapshots", a.vouches)
		a.wantRestored(disk, "s", row(1, 2))
		before := instant()
		putBack()
		a.put(disk, 3, 2)
		a.snapshot(disk, client.SnapshotRequest{Name: "s"})
		after := instant()
		for _, q := range [][2]string{{disk, "s"}, {disk, ""}, {disk, before}, {disk, after}, {a.volume(disk).UUID().String(), after}} {
			got, _, err := a.restore(q[0], q[1])
			hint := archivedStateHint.FindStringSubmatch(fmt.Sprint(err))
			if hint == nil {
				w.t.Fatalf("%q: got %v, %v; want a refusal", q, got, err)
			}
			if e, ok := errors.AsType[*client.CommandError](err); !ok || e.Code != client.CodeRefused {
				w.t.Errorf("%q: got %#v, want the code of a refusal", q, err)
			}
			if r := a.wantRestored(hint[1], hint[2], row(1, 2)); len(r.Remarks) == 0 && !branchHint.MatchString(hint[0]) {
				w.t.Errorf("%q gives no remark", hint[0])
			}
		}
		a.wantRestored(disk, "once", row(1, 2))

		// The Kubernetes driver has a name or a claim resolved first, and then restores by id.
		ctx, id := w.t.Context(), a.volume(disk).UUID().String()
		for _, q := range []client.ResolveBackupRequest{{Name: disk, At: "s"}, {Among: []string{id}, At: "s"}} {
			if _, err := a.operator().ResolveBackup(ctx, q); !archivedStateHint.MatchString(fmt.Sprint(err)) {
				w.t.Errorf("%+v: got %v, want a refusal", q, err)
			}
		}
		job := client.RestoreJobRequest{Volume: "back", Source: disk, At: "s"}
		if _, err := a.operator().StartRestoreJob(ctx, job); client.CauseOf(err) != client.CauseAmbiguous {
			w.t.Errorf("a job for the name: got %v, want a refusal", err)
		}
		job.Source = id
		job.DryRun = true
		if got, err := a.operator().StartRestoreJob(ctx, job); err != nil || len(got.Warnings) == 0 {
			w.t.Errorf("a job for the id: got %+v, %v; want a warning", got, err)
		}
		for _, q := range []client.ResolveBackupRequest{{Name: id, At: "s"}, {Name: id[:8], At: "s"}, {Name: disk, At: "once"}, {Name: disk, At: "none"}} {
			a.must(a.operator().ResolveBackup(ctx, q))
		}
	})
}

// The volume is idle, and its servers were put back with their memory, so no record shows when that was.
func TestEveryServerRefusesForgottenWritesWhileTheMasterLives(t *testing.T) {
	(&world{tune: rareAudits}).begin(t, 1, 2, func(w *world) {
		a, ctx := w.a, w.t.Context()
		a.create(disk, 8*slotApart)
		a.put(disk, 1, 0)
		time.Sleep(time.Minute) // virtual time, for the record that detaches the client
		w.await("the backup", a.vouches)
		want := func(i int, at string, refused bool, remarks int) {
			w.t.Helper()
			r, err := a.Operator(i).PlanRestore(ctx, "back", client.FromArchiveRequest{Volume: disk, To: at})
			_, unopened := restorer.PlanReading(ctx, a.Servers[i], disk, at, time.Time{})
			for _, err := range []error{err, unopened} {
				if (err != nil) != refused || refused && !archivedStateHint.MatchString(err.Error()) {
					w.t.Errorf("server %d at %q: got %v, want a refusal: %t", i, at, err, refused)
				}
			}
			if strings.Count(fmt.Sprint(r.Remarks), "forgotten writes") != remarks {
				w.t.Errorf("server %d at %q: got %q, want %d remarks", i, at, r.Remarks, remarks)
			}
		}
		for i := range a.Servers {
			want(i, "", false, 0)
		}
		v := a.volume(disk)
		first := time.Now()
		between := instant()
		second := time.Now()
		after := instant()
		end := v.Journal().Last()
		for _, at := range []time.Time{first, second} {
			forgotten := record.NewZero(0, slotBytes)
			forgotten.Volume, forgotten.Origin = v.UUID(), a.Servers[0].ID()
			forgotten.Seal(v.State().Epoch, end, at.UnixNano())
			stored := archive.Archive{Store: w.bucket.At(0), Volume: v.UUID()}
			a.must(stored.PutRecords(ctx, end, []*record.Record{forgotten}))
			end = forgotten.Pos()
		}
		for i := range a.Servers {
			want(i, "", true, 0)
			want(i, after, true, 0)
			want(i, between, true, 0)
			want(i, fmt.Sprint(end.Seq), false, 1)
		}
		master := a.masterOf(disk)
		a.Kill(master)
		a.must(a.Operator(1-master).PlanRestore(ctx, "back", client.FromArchiveRequest{Volume: disk}))
	})
}

// A master that reaches no other server cannot tell forgotten writes from those of a successor.
func TestMasterWithoutALeaseRefusesNoBackup(t *testing.T) {
	(&world{tune: rareAudits}).begin(t, 1, 3, func(w *world) {
		a, ctx := w.a, w.t.Context()
		a.must(a.operator().Create(ctx, disk, client.CreateRequest{SizeBytes: 8 * slotApart, Servers: []string{"a", "b", "c"}}))
		a.awaitHealthy(disk)
		a.put(disk, 1, 0)
		time.Sleep(time.Minute) // virtual time, for the record that detaches the client
		w.await("the backup", a.vouches)
		v, master := a.volume(disk), a.masterOf(disk)
		a.Kill((master + 1) % 3)
		a.Kill((master + 2) % 3)
		w.await("the end of the lease", func() bool { return a.leader(disk) == nil })
		end := v.Journal().Last()
		later := record.NewZero(0, slotBytes)
		later.Volume, later.Origin = v.UUID(), a.Servers[master].ID()
		later.Seal(v.State().Epoch, end, time.Now().UnixNano())
		stored := archive.Archive{Store: w.bucket.At(0), Volume: v.UUID()}
		a.must(stored.PutRecords(ctx, end, []*record.Record{later}))
		a.must(restorer.PlanReadingChecked(ctx, a.Servers[master], disk, "", time.Time{}))
	})
}

func TestForgottenWritesAreRefusedAfterTheJournalIsTrimmed(t *testing.T) {
	(&world{tune: rareAudits}).begin(t, 1, 1, func(w *world) {
		a, ctx := w.a, w.t.Context()
		a.create(disk, 8*slotApart)
		a.must(a.api().SetUnchecked(ctx, disk, client.SetRequest{KeepBytes: 1 << 16}))
		a.put(disk, 1, 0)
		w.await("the backup", a.vouches)
		shared := a.volume(disk).Journal().Last()
		putBack := a.saveMachines()
		a.put(disk, 2, 1)
		w.await("the backup of the write", a.vouches)
		putBack()
		a.put(disk, 3, slices.Repeat([]int{2}, 1000)...) // more than the journal keeps
		time.Sleep(time.Minute)                          // virtual time, for a round of the archiver
		v := a.volume(disk)
		w.await("the trimming", func() bool {
			_, err := v.Journal().Position(shared.Seq + 100)
			return err != nil
		})
		if got, _, err := a.restore(disk, ""); !archivedStateHint.MatchString(fmt.Sprint(err)) {
			w.t.Errorf("got %v, %v; want a refusal", got, err)
		}
		if r := a.wantRestored(disk, fmt.Sprint(shared.Seq), row(1)); strings.Contains(fmt.Sprint(r.Remarks), "forgotten writes") {
			w.t.Errorf("a state that both histories share gives %q", r.Remarks)
		}
	})
}

// The servers were put back with their memory, and no write, restart or command follows.
func TestAuditMendsTheBackupOfAnIdleVolumeThatWasPutBack(t *testing.T) {
	for _, servers := range []int{1, 2} {
		t.Run(fmt.Sprint(servers, " servers"), func(t *testing.T) {
			w := &world{tune: func(_ *site, o *server.Options) { o.Archive.Bases = 24 * time.Hour }}
			w.begin(t, 1, servers, func(w *world) {
				a := w.a
				a.create(disk, 8*slotApart)
				a.put(disk, 1, 0)
				time.Sleep(time.Minute) // virtual time, for the record that detaches the client
				w.await("the backup", a.vouches)
				v := a.volume(disk)
				shared := v.Journal().Last()
				forgotten := record.NewZero(0, slotBytes)
				forgotten.Volume, forgotten.Origin = v.UUID(), a.Servers[0].ID()
				forgotten.Seal(v.State().Epoch, shared, time.Now().UnixNano())
				stored := archive.Archive{Store: w.bucket.At(0), Volume: v.UUID()}
				a.must(stored.PutRecords(w.t.Context(), shared, []*record.Record{forgotten}))
				w.await("the forgotten record among the abandoned ones", func() bool {
					h, err := stored.Manifest(w.t.Context())
					return err == nil && h.Abandonments.Has(forgotten.Pos())
				})
				w.await("the mended backup", a.vouches)
				a.wantRestored(disk, "", row(1))
			})
		})
	}
}

// Bug: the name of a snapshot gave whichever branch had last stored the volume's description.
func TestSnapshotBeyondAForkIsRefusedWithoutAMaster(t *testing.T) {
	(&world{tune: rareAudits}).begin(t, 1, 1, func(w *world) {
		a := w.a
		a.create(disk, 8*slotApart)
		a.put(disk, 1, 0)
		w.await("the backup", a.vouches)
		a.snapshot(disk, client.SnapshotRequest{Name: "early"})
		time.Sleep(time.Minute) // virtual time, for the record that detaches the client
		w.await("the backup of the first snapshot", a.vouches)
		v := a.volume(disk)
		shared := v.Journal().Last()
		other := record.NewZero(0, slotBytes)
		other.Volume, other.Origin = v.UUID(), a.Servers[0].ID()
		other.Seal(v.State().Epoch, shared, time.Now().UnixNano())
		a.put(disk, 2, 1)
		a.snapshot(disk, client.SnapshotRequest{Name: "late"})
		w.await("the backup of the second snapshot", a.vouches)
		a.killAll()
		stored := archive.Archive{Store: w.bucket.At(archivetest.OtherKeys), Volume: other.Volume}
		w.b.must(stored.PutRecords(w.t.Context(), shared, []*record.Record{other}))
		got, _, err := w.b.restore(disk, "late")
		if !branchHint.MatchString(fmt.Sprint(err)) {
			w.t.Errorf("got %v, %v; want a refusal that lists the branches", got, err)
		}
		wantRefusal(w.t, "the restore by name", err, fmt.Sprintf("--source %s --at late", other.Volume))
		if r := w.b.wantRestored(other.Volume.String(), "late", row(1, 2)); !branchHint.MatchString(fmt.Sprint(r.Remarks)) {
			w.t.Errorf("the remarks %q do not offer the other branch", r.Remarks)
		}
		w.b.wantRestored(disk, "early", row(1))

		// Bug: a job asks by id for the volumes that it has chosen by name, and the id counted as a person's choice.
		all := func(q client.RestoreJobRequest) client.RestoreJobVolume {
			job, err := w.b.operator().StartRestoreJob(w.t.Context(), q)
			if err != nil || len(job.Volumes) != 1 {
				w.t.Fatalf("%+v: got %+v, %v; want one volume", q, job, err)
			}
			return job.Volumes[0]
		}
		for _, q := range []client.RestoreJobRequest{{At: "late", DryRun: true}, {At: "late", WithSnapshots: true}, {At: "late"}} {
			if v := all(q); v.Outcome != client.RestoreFailed || v.Code != client.CodeRefused || v.Reason != err.Error() {
				w.t.Fatalf("%+v: got %+v, want the refusal %q", q, v, err)
			}
		}
		for _, q := range []client.RestoreJobRequest{{At: "early"}, {At: "late", Volume: disk, SourceUUID: other.Volume.String()}} {
			q.DryRun = true
			if v := all(q); v.Outcome != client.RestorePlanned {
				w.t.Errorf("%+v: got %+v, want a plan", q, v)
			}
		}
	})
}
