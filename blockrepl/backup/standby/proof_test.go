package standby_test

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restorer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// flat is a volume in memory, as the source of a base and the sink of a restore.
type flat []byte

func flatOf(list ...uint16) flat {
	f := make(flat, 8<<20)
	for slot, stamp := range list {
		copy(f[slot*slotApart:], stamped(stamp))
	}
	return f
}

func (f flat) Size() int64                     { return int64(len(f)) }
func (f flat) Resize(int64) error              { return nil }
func (f flat) Write(p []byte, off int64) error { copy(f[off:], p); return nil }
func (f flat) Zero(off, n int64) error         { clear(f[off:][:n]); return nil }

func (f flat) Data(_ context.Context, x record.Extent) iter.Seq2[record.Extent, error] {
	return func(yield func(record.Extent, error) bool) { yield(x, nil) }
}

func (f flat) ReadRanges(_ context.Context, ranges []archive.Range) error {
	for _, r := range ranges {
		copy(r.Into, f[r.Off:])
	}
	return nil
}

// provenStore counts the requests for checksums, and refuses bases on demand.
type provenStore struct {
	objstore.Store
	*provenWorld
}

func (s provenStore) Put(ctx context.Context, name string, b []byte, once bool) error {
	if s.refusesBases.Load() && strings.Contains(name, "/bases/") {
		return context.DeadlineExceeded
	}
	return s.Store.Put(ctx, name, b, once)
}

func (s provenStore) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if strings.Contains(name, "/sums/") {
		s.sumReads.Add(1)
	}
	if part := s.unreadable.Load(); part != nil && strings.Contains(name, *part) {
		return nil, context.DeadlineExceeded
	}
	return s.Store.Get(ctx, name, bytesMax)
}

type provenWorld struct {
	world
	refusesBases atomic.Bool
	unreadable   atomic.Pointer[string] // a part of the names of the objects that cannot be read
	sumReads     atomic.Int64
}

// proven runs f when a's volume db, with stamps 1 and 2, its backup and its standby at b are proven equal.
func proven(t *testing.T, n int, bases time.Duration, f func(w *provenWorld, a, b *site)) {
	w := new(provenWorld)
	w.tune = func(_ *site, o *server.Options) {
		o.Archive.Store = provenStore{o.Archive.Store, w}
		o.Archive.Bases = bases
	}
	w.begin(t, 1, n, func(*world) {
		w.a.create("db", 8<<20)
		w.a.put("db", 1, 0)
		w.a.put("db", 2, 1)
		w.a.awaitArchived("db")
		w.b.follow(client.FollowRequest{})
		w.awaitProofs(0, 0)
		f(w, w.a, w.b)
	})
}

// proof returns the proof of db's backup, or of the standby db, as its master reports it.
func (s *site) proof() *client.Proof {
	st := s.status("db")
	switch {
	case st.Standby != nil:
		return st.Standby.Proof
	case st.Archive != nil && st.Archive.Proof != nil:
		return st.Archive.Proof
	}
	return new(client.Proof)
}

// awaitProofs waits until both sites have proven the newest state, and list so many mended differences.
func (w *provenWorld) awaitProofs(inArchive, atStandby int) {
	w.t.Helper()
	number := uint64(w.a.volume("db").State().Committed)
	for i, s := range []*site{w.a, w.b} {
		want := []int{inArchive, atStandby}[i]
		w.await("a proof in "+s.name, func() bool { p := s.proof(); return p.Number >= number && !p.Unmended() && len(p.Differences) >= want })
		if got := s.proof().Differences; len(got) != want {
			w.t.Fatalf("site %s: got the differences %v, want %d", s.name, got, want)
		}
	}
}

func (w *provenWorld) archive() *archive.Archive {
	return &archive.Archive{Store: w.bucket.At(0), Volume: w.a.volume("db").UUID()}
}

func (w *provenWorld) wantRestored(plan *restore.Plan, err error, want ...uint16) {
	w.t.Helper()
	w.a.must(plan, err)
	got := flatOf()
	w.a.must(plan.Restore(w.t.Context(), got, func(int) {}))
	if !slices.Equal(got, flatOf(want...)) {
		w.t.Errorf("the restore does not hold %v", want)
	}
}

func (w *provenWorld) wantEverywhere(want ...uint16) {
	w.t.Helper()
	plan, err := restore.PlanNewest(w.t.Context(), w.archive())
	w.wantRestored(plan, err, want...)
	w.a.want("db", "", row(want...))
	w.b.want("db", "", row(want...))
}

// alter changes a slot on all copies without a record, and tells nobody.
func (s *site) alter(slot int, stamp uint16) {
	for _, srv := range s.running() {
		s.must(nil, srv.Volume("db").Image.Repair(int64(slot)*slotApart, stamped(stamp)))
	}
}

func (s *site) wantProofEvents() {
	s.w.t.Helper()
	var kinds []client.EventKind
	for i := range s.Servers {
		list, err := s.Operator(i).Events(s.w.t.Context())
		s.must(list, err)
		for _, e := range list {
			kinds = append(kinds, e.Kind)
		}
	}
	if !slices.Contains(kinds, client.EventBackupDiffers) || !slices.Contains(kinds, client.EventBackupMended) {
		s.w.t.Errorf("site %s has the events %v", s.name, kinds)
	}
}

func TestProofMendsAnIdleVolumeThatChangedWithoutARecord(t *testing.T) {
	proven(t, 3, time.Minute, func(w *provenWorld, a, b *site) {
		w.refusesBases.Store(true)
		a.alter(0, 0)
		a.alter(2, 7)
		w.await("the difference", func() bool { return a.Servers[1].Volume("db").Archived().Proof.Differs() })
		time.Sleep(time.Second)
		for _, srv := range a.running() {
			if srv.Volume("db").Archived().Has(1) {
				t.Errorf("server %v vouches for a backup that differs", srv.ID())
			}
		}
		w.await("a warning at the standby", func() bool { return strings.Contains(b.status("db").Reason, "may be wrong") })
		for _, dryRun := range []bool{true, false} {
			r, err := b.operator().Activate(w.t.Context(), client.ActivateRequest{Volumes: []string{"db"}, DryRun: dryRun})
			if !strings.Contains(fmt.Sprint(r.Volumes, err), "--accept-loss") || !b.volume("db").Standby().IsStandby() {
				w.t.Fatalf("dry run %v: got %+v, %v; want a refusal", dryRun, r, err)
			}
		}
		if r := b.activate(client.ActivateRequest{Volumes: []string{"db"}, AcceptLoss: true, DryRun: true}); !strings.Contains(r[0].Incomplete, "differs") {
			t.Errorf("an activation would report %+v", r)
		}
		a.Kill(1) // the sender, which alone knows the wrong ranges
		w.refusesBases.Store(false)
		w.awaitProofs(1, 1)
		w.wantEverywhere(0, 2, 7)
		b.wantProofEvents()
		if r := b.activate(client.ActivateRequest{All: true, DryRun: true}); r[0].WrongBlocks {
			t.Errorf("after the repair, an activation would report %+v", r)
		}
	})
}

func TestProofRunsDailyAndCostsAnUnchangedVolumeNoRequest(t *testing.T) {
	if testing.Short() {
		t.Skip("a day of virtual time takes up to a minute")
	}
	proven(t, 1, 30*24*time.Hour, func(w *provenWorld, a, b *site) {
		reads := w.sumReads.Load()
		time.Sleep(21 * time.Hour)
		if time.Since(a.proof().Time) > 2*time.Hour || time.Since(b.proof().Time) > 2*time.Hour || w.sumReads.Load() != reads {
			t.Errorf("got the proofs %+v and %+v with %d requests", a.proof(), b.proof(), w.sumReads.Load()-reads)
		}
	})
}

// A base inherits the old block, just as if the record of changes had omitted a write.
func TestProofMendsAnImageWithoutChecksumsAndNamesTheWrongMoments(t *testing.T) {
	proven(t, 1, time.Minute, func(w *provenWorld, a, b *site) {
		right := a.proof().Number
		a.alter(1, 7)
		a.must(nil, a.volume("db").Image.Forget(0, 8<<20))
		a.put("db", 3, 2)
		wrong := a.volume("db").State().Committed
		a.put("db", 4, 2)
		w.awaitProofs(1, 1)
		w.wantEverywhere(1, 7, 4)
		a.wantProofEvents()
		for upto, want := range map[record.Seq]bool{record.Seq(right): false, wrong: true, a.volume("db").State().Committed: false} {
			plan, err := restore.NewPlan(w.t.Context(), w.archive(), func(seq record.Seq, _ int64) bool { return seq <= upto })
			a.must(plan, err)
			if got := plan.Doubt(plan.Manifest); (got != "") != want {
				t.Errorf("a restore to number %d warns %q", upto, got)
			}
			advice := fmt.Sprintf("blockrepl backup restore NEW --source %s --at %d --accept-loss", plan.Manifest.Volume, upto)
			_, err = restorer.PlanReading(w.t.Context(), a.Servers[0], "db", fmt.Sprint(upto), time.Time{})
			if (err != nil) != want || want && !strings.Contains(err.Error(), advice) {
				t.Errorf("opening the backup at number %d: got %v", upto, err)
			}
			for _, accepts := range []bool{false, true} {
				_, err := a.operator().PlanRestore(w.t.Context(), "back", client.FromArchiveRequest{Volume: "db", To: fmt.Sprint(upto), AcceptLoss: accepts})
				if refused := err != nil && strings.Contains(err.Error(), advice); refused != (want && !accepts) || err != nil && !refused {
					t.Errorf("a restore to number %d that accepts a loss: %v; got %v", upto, accepts, err)
				}
			}
		}
	})
}

func TestProofNamesTheMomentsBeforeAnOutvotedBlock(t *testing.T) {
	proven(t, 1, 24*time.Hour, func(w *provenWorld, a, b *site) {
		a.alter(1, 7)
		a.must(nil, a.volume("db").DeclareBreak(w.t.Context(), "a block was outvoted"))
		w.awaitProofs(1, 1)
		w.wantEverywhere(1, 7)
	})
}

func TestProofMendsAMixedBaseAndSparesTheRightStandby(t *testing.T) {
	proven(t, 1, time.Minute, func(w *provenWorld, a, b *site) {
		plan, err := restore.PlanNewest(w.t.Context(), w.archive())
		a.must(plan, err)
		mixed, err := w.archive().CopyChunks(w.t.Context(), flatOf(1, 9, 0, 9), archive.CopyOptions{})
		a.must(mixed, err)
		plan.Base.Layers = mixed.Layers
		a.must(nil, w.archive().PutBase(w.t.Context(), plan.Base))
		a.put("db", 3, 2)
		w.awaitProofs(1, 0)
		w.wantEverywhere(1, 2, 3)
	})
}

// Every write is in the records, but a base has inherited the wrong blocks, and a standby has begun from that base.
func TestProofMendsAWrongBaseAndTheStandbyThatCopiedIt(t *testing.T) {
	for cause, wrong := range map[string][]uint16{
		"the record of changes omits a write":   {1, 1, 0, 1, 1, 1, 1, 1},
		"the record of changes omits a trim":    {1, 2, 1, 1, 1, 1, 1, 1},
		"the parent is of an abandoned history": {1, 2, 0, 9, 1, 1, 1, 1, 9},
	} {
		t.Run(cause, func(t *testing.T) {
			w := new(provenWorld)
			w.tune = func(_ *site, o *server.Options) { o.Archive.Bases = time.Minute }
			w.begin(t, 1, 1, func(*world) {
				a, b, ctx := w.a, w.b, w.t.Context()
				a.create("db", 8<<20)
				a.put("db", 1, 0, 1, 2, 3, 4, 5, 6, 7)
				a.awaitArchived("db")
				a.put("db", 2, 1)
				a.put("db", 0, 2)
				base := w.awaitLastBase()
				inherited, err := w.archive().CopyChunks(ctx, flatOf(wrong...), archive.CopyOptions{})
				a.must(inherited, err)
				base.Layers = inherited.Layers
				a.must(nil, w.archive().PutBase(ctx, base))

				a.faults(storeGone) // so that no repair precedes the standby's copy
				b.follow(client.FollowRequest{})
				b.awaitFollowed(a, "db")
				b.want("db", "", row(wrong...))
				a.faults(archivetest.Faults{})
				a.put("db", 3, 0)
				w.awaitProofs(1, 1)
				w.wantEverywhere(3, 2, 0, 1, 1, 1, 1, 1)
				a.wantProofEvents()
				b.wantProofEvents()
			})
		})
	}
}

// awaitLastBase returns the base that db gets after its last record, once no comparison of that base is under way.
func (w *provenWorld) awaitLastBase() *archive.Base {
	w.t.Helper()
	time.Sleep(time.Minute) // virtual time, for the record that detaches the client
	var name archive.BaseName
	w.await("a base after the last record", func() bool {
		h, err := w.archive().Manifest(w.t.Context())
		w.a.must(h, err)
		name, _ = h.Proof.BaseName()
		return name.At.Seq == w.a.volume("db").State().Committed
	})
	base, err := w.archive().Base(w.t.Context(), name)
	w.a.must(base, err)
	return base
}

func TestProofMendsAStandbyAndItsSnapshot(t *testing.T) {
	proven(t, 1, time.Minute, func(w *provenWorld, a, b *site) {
		b.alter(1, 9)
		a.snapshot("db", client.SnapshotRequest{Name: "s", Hold: true})
		a.put("db", 3, 0)
		w.awaitProofs(0, 2)
		w.wantEverywhere(3, 2)
		b.want("db", "s", row(1, 2))
	})
}

func TestProofMendsASnapshotsBaseWithLaterData(t *testing.T) {
	proven(t, 1, time.Minute, func(w *provenWorld, a, b *site) {
		b.alter(2, 3) // as if the standby had copied the wrong base
		a.snapshot("db", client.SnapshotRequest{Name: "s"})
		a.put("db", 3, 2)
		taken := a.snapshots("db")["s"]
		s := archive.Snapshot{Name: "s", Number: record.Seq(taken.Seq), Time: taken.Time}
		a.must(nil, w.archive().CopySnapshot(w.t.Context(), archive.SnapshotCopy{Snapshot: s, Server: "x", Source: flatOf(1, 2, 3)}))
		w.awaitProofs(1, 1)
		plan, err := restore.PlanSnapshot(w.t.Context(), w.archive(), s)
		w.wantRestored(plan, err, 1, 2)
		b.want("db", "s", row(1, 2))
	})
}

func TestProofDoesNotBlameTheBackupForTheSendersOwnCopy(t *testing.T) {
	proven(t, 3, time.Minute, func(w *provenWorld, a, b *site) {
		i := slices.IndexFunc(a.Servers, func(srv *server.Server) bool { return srv.Volume("db").Archived().Sends })
		img := a.Servers[i].Volume("db").Image
		a.must(nil, img.Repair(0, stamped(9)))
		a.must(nil, img.Forget(0, slotBytes))
		before := time.Now()
		w.await("the next proof", func() bool { return a.proof().Time.After(before) })
		w.awaitProofs(0, 0)
		w.wantEverywhere(1, 2)
	})
}

func TestProofsSucceedUnderWritesResizesAndFailovers(t *testing.T) {
	proven(t, 3, 30*time.Second, func(w *provenWorld, a, b *site) {
		for round, s := range []*site{a, b} {
			size := int64(9+round)<<20 + 512
			a.must(a.operator().Resize(w.t.Context(), "db", client.ResizeRequest{SizeBytes: size}))
			s.Kill(slices.IndexFunc(s.Servers, func(srv *server.Server) bool { return srv.Volume("db").State().Leads }))
			conn, err := a.connect("db", volume.ClientInfo{Identity: "db"})
			a.must(conn, err)
			number := uint64(a.volume("db").State().Committed)
			w.await("proofs beside a writer", func() bool {
				for _, off := range []int64{0, w.rand.Int64N(size/512-9) * 512, size - 4608} {
					conn.Write(off, stamped(uint16(w.rand.Uint32()))[:4608])
				}
				return a.proof().Number > number+30 && b.proof().Number > number+30
			})
			leave(conn)
			s.startAll()
			w.awaitProofs(0, 0)
		}
	})
}

func TestProofOfAnUnchangedVolumeAsksNoStore(t *testing.T) {
	proven(t, 1, time.Minute, func(w *provenWorld, a, _ *site) {
		reads, before := w.sumReads.Load(), time.Now()
		w.await("the next proof", func() bool { return a.proof().Time.After(before) })
		if got := w.sumReads.Load() - reads; got != 0 {
			t.Errorf("got %d requests", got)
		}
	})
}

func TestActivationFetchesWhatTheSourceHasJustMended(t *testing.T) {
	proven(t, 1, time.Minute, func(w *provenWorld, a, b *site) {
		b.faults(storeGone) // so that no comparison precedes the activation
		a.alter(1, 7)
		w.await("the repair in the manifest", func() bool {
			e, err := inventory.ReadEntry(w.t.Context(), w.archive())
			return err == nil && len(e.Manifest.Proof.Differences) > 0 && !e.Manifest.Proof.Differs()
		})
		b.faults(archivetest.Faults{})
		b.activateAll(client.ActivateRequest{DryRun: true})
		b.activateAll(client.ActivateRequest{})
		b.want("db", "", row(1, 7))
	})
}

func TestStandbyIsNotProvenByABaseFromBeforeABreak(t *testing.T) {
	proven(t, 1, 24*time.Hour, func(w *provenWorld, a, b *site) {
		w.refusesBases.Store(true)
		a.alter(1, 7)
		a.must(nil, a.volume("db").DeclareBreak(w.t.Context(), "a block was outvoted"))
		b.awaitSameRecord(a, "db")
		b.killAll() // a start makes a comparison due
		b.startAll()
		time.Sleep(time.Minute)
		if got, broken := b.proof().Number, a.volume("db").LastBreak(); got >= uint64(broken) {
			t.Errorf("the standby is proven at number %d, although it lacks the repair of number %d", got, broken)
		}
	})
}

// outvoteWithoutABase changes slot 1 with a break, after which the store takes no base.
func (w *provenWorld) outvoteWithoutABase() {
	w.refusesBases.Store(true)
	w.a.alter(1, 7)
	w.a.must(nil, w.a.volume("db").DeclareBreak(w.t.Context(), "a block was outvoted"))
	w.b.awaitSameRecord(w.a, "db")
}

func TestRestoreFromABaseBeforeABreakNeedsAcceptLoss(t *testing.T) {
	proven(t, 1, 24*time.Hour, func(w *provenWorld, a, _ *site) {
		w.outvoteWithoutABase()
		q := client.FromArchiveRequest{Volume: "db"}
		if _, err := a.operator().PlanRestore(w.t.Context(), "new", q); !client.IsRefusal(err) || !strings.Contains(err.Error(), "precedes the repair") {
			t.Errorf("got %v, want a refusal", err)
		}
		q.AcceptLoss = true
		if r, err := a.operator().PlanRestore(w.t.Context(), "new", q); err != nil || !strings.Contains(strings.Join(r.Remarks, ""), "precedes the repair") {
			t.Errorf("with the flag: got %+v, %v; want a warning", r, err)
		}
	})
}

func TestFailedComparisonOfABaseFromBeforeABreakIsRepeated(t *testing.T) {
	proven(t, 1, 24*time.Hour, func(w *provenWorld, a, _ *site) {
		h, err := w.archive().Manifest(w.t.Context())
		a.must(h, err)
		sums := "volumes/" + h.Volume.String() + "/sums"
		a.must(nil, w.archive().Store.List(w.t.Context(), sums, "", func(o objstore.Object) error {
			if isOfPage := !strings.Contains(o.Name, "-"); isOfPage {
				w.unreadable.Store(new(sums + "/" + o.Name))
			}
			return nil
		}))
		a.alter(1, 7)
		a.must(nil, a.volume("db").DeclareBreak(w.t.Context(), "a block was outvoted"))
		w.await("the failure", func() bool { return strings.Contains(a.proof().Failure, "before a repair") })
		w.unreadable.Store(nil)
		w.awaitProofs(1, 1)
	})
}

func TestActivationNamesABreakWithoutReadingTheArchive(t *testing.T) {
	proven(t, 1, 24*time.Hour, func(w *provenWorld, _, b *site) {
		w.outvoteWithoutABase()
		b.faults(storeGone)
		for _, dryRun := range []bool{true, false} {
			if r := b.activate(client.ActivateRequest{All: true, DryRun: dryRun}); r[0].Outcome != client.OutcomeRefused || !strings.Contains(r[0].Failure, "has repaired blocks") {
				t.Errorf("dry run %v: got %+v, want a refusal", dryRun, r)
			}
			if r := b.activate(client.ActivateRequest{All: true, DryRun: dryRun, AcceptLoss: true}); !strings.Contains(r[0].Incomplete, "has repaired blocks") || !strings.HasPrefix(wording.ActivationWarning(r[0]), "some blocks may be wrong") {
				t.Errorf("dry run %v: got %+v", dryRun, r)
			}
		}
	})
}

func TestWrongSnapshotStaysUntilItCanBeRestoredAndKeepsItsHold(t *testing.T) {
	proven(t, 1, time.Minute, func(w *provenWorld, a, b *site) {
		w.unreadable.Store(new("-base-")) // the digests of a base, which only a restore reads
		b.alter(1, 9)
		a.snapshot("db", client.SnapshotRequest{Name: "s", Hold: true})
		a.put("db", 3, 0)
		w.await("the standby's repair", func() bool { p := b.proof(); return len(p.Differences) > 0 && !p.Differs() })
		time.Sleep(time.Minute)
		b.want("db", "s", row(1, 9))
		w.await("a warning of the activation", func() bool {
			r, _ := b.operator().Activate(w.t.Context(), client.ActivateRequest{All: true, DryRun: true, AcceptLoss: true})
			return strings.Contains(strings.Join(r.Warnings, ""), "snapshots s of db may hold wrong blocks")
		})
		if r := b.activate(client.ActivateRequest{All: true}); !strings.Contains(r[0].Failure, "snapshots s may hold wrong blocks") {
			t.Fatalf("an activation without the flag: got %+v, want a refusal", r)
		}
		w.unreadable.Store(nil)
		b.faults(archivetest.Faults{Slow: time.Second})
		wrong, missed := b.snapshots("db")["s"].Seq, 0
		w.await("the new copy", func() bool {
			s, there := b.snapshots("db")["s"]
			if !there {
				missed++
			}
			return s.Seq > wrong
		})
		if missed > 1 { // one poll may fall between the two records that replace the copy
			t.Errorf("the standby has lacked the snapshot for %d seconds", missed)
		}
		b.faults(archivetest.Faults{})
		w.awaitProofs(0, 2)
		b.want("db", "s", row(1, 2))
		if !b.snapshots("db")["s"].Held {
			t.Error("the new copy is not held")
		}
	})
}
