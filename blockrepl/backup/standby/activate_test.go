package standby_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func TestActivationNamesAVolumeThatTheListsHide(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		time.Sleep(time.Hour)
		b.faults(archivetest.Faults{ListLag: 10 * time.Minute})
		time.Sleep(time.Minute)
		a.create("web", 1<<20)
		a.put("web", 2, 0)
		time.Sleep(time.Minute)
		a.killAll()
		r, err := b.operator().Activate(w.t.Context(), client.ActivateRequest{All: true})
		if err != nil || len(r.Volumes) != 2 || r.Volumes[0].Failure != "" || r.Volumes[1].Failure == "" || !strings.Contains(fmt.Sprint(r.Warnings), "lists lag, and do not show web") {
			w.t.Fatalf("activation: %+v, %v", r, err)
		}
		b.faults(archivetest.Faults{})
		b.activate(client.ActivateRequest{All: true})
		b.want("web", "", row(2))
	})
}

// Bug: a witness gets no records, and took the volume for a standby for good.
func TestWitnessAcceptsCommandsAfterAnActivation(t *testing.T) {
	followed(t, 3, func(w *world, a, b *site) {
		at := (slices.IndexFunc(b.Servers, func(s *server.Server) bool { return s.ID() == b.leader("db").State().Epoch.Server }) + 1) % 3
		witness, ctx := b.Operator(at), w.t.Context()
		b.Must(witness.Member(ctx, "db", client.MemberRequest{Server: b.Servers[at].ID().String(), Role: client.RoleWitness, Yes: true}))
		w.await("the witness", func() bool { return !b.Servers[at].Volume("db").State().HasCopy })
		b.Stop(at, false) // a former copy gets records until its link breaks
		b.Start(at)
		witness = b.Operator(at)
		time.Sleep(time.Minute)
		grow := client.ResizeRequest{SizeBytes: 64 << 20}
		if _, err := witness.Resize(ctx, "db", grow); err == nil || !strings.Contains(err.Error(), "is a standby") {
			w.t.Errorf("resize of the standby: %v", err)
		}
		a.killAll()
		b.activate(client.ActivateRequest{All: true})
		b.Must(witness.Resize(ctx, "db", grow))
		if st, err := witness.Status(ctx); err != nil || st.Volumes[0].Standby != nil {
			w.t.Errorf("the witness reports %+v, %v", st, err)
		}
	})
}

func TestActivationAndSupersessionAreEvents(t *testing.T) {
	followed(t, 2, func(w *world, a, b *site) {
		got := b.activate(client.ActivateRequest{All: true})[0]
		b.activate(client.ActivateRequest{All: true}) // it is active already
		a.awaitState("db", client.StandbySuperseded)
		time.Sleep(time.Minute)
		for _, c := range []struct {
			at         *site
			kind       client.EventKind
			arg, value string
		}{{b, client.EventActivated, "number", fmt.Sprint(got.Number)}, {a, client.EventSuperseded, "successor", got.UUID}} {
			var found []client.StateChange
			for _, srv := range c.at.Servers {
				all, _ := srv.Host().Events.Read(&client.EventQuery{Volume: "db"})
				found = append(found, slices.DeleteFunc(all, func(e client.StateChange) bool { return e.Kind != c.kind })...)
			}
			if len(found) != 1 || found[0].Args[c.arg] != c.value || strings.Contains(found[0].Text, "{") {
				w.t.Errorf("%s: got %+v, want one with %s=%s", c.kind, found, c.arg, c.value)
			}
		}
	})
}

// A snapshot that was copied is not copied again for a day, since only a lack of space removes it. That holds for one
// term as a standby: between two, the operator may remove it.
func TestSecondTermAsAStandbyCopiesASnapshotAgain(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		a, b := w.a, w.b
		swap := func(from, to *site) {
			from.awaitArchived("db")
			to.activate(client.ActivateRequest{All: true})
			from.awaitState("db", client.StandbySuperseded)
			to.awaitArchived("db") // until then, follow only warns that the archive lacks the successor
			from.follow(client.FollowRequest{})
			from.awaitFollowed(to, "db")
		}
		copied := func() bool { return b.snapshots("db")["early"].Name != "" }
		a.create("db", 1<<20)
		a.put("db", 1, 0)
		a.snapshot("db", client.SnapshotRequest{Name: "early"})
		a.put("db", 2, 0)
		a.awaitArchived("db")
		b.follow(client.FollowRequest{})
		b.awaitFollowed(a, "db")
		w.await("the first copy", copied)

		swap(a, b)
		b.snapshot("db", client.SnapshotRequest{Name: "early", Remove: true})
		swap(b, a)
		w.await("the second copy", copied)
		b.want("db", "early", row(1))
	})
}

// Bug: the job marked the volume as superseded while the command waited for a client that had lost its connection.
// The master then refused the command.
func TestFollowOutlastsTheSearchForSuccessors(t *testing.T) {
	followed(t, 1, func(_ *world, a, b *site) {
		attached, err := a.connect("db", volume.ClientInfo{Identity: "vm"})
		a.must(attached, err)
		a.faults(storeGone) // the job finds the successor only after the command has begun
		b.activate(client.ActivateRequest{All: true})
		b.awaitArchived("db")
		a.faults(archivetest.Faults{})
		attached.Close()
		a.follow(client.FollowRequest{})
		a.awaitFollowed(b, "db")
	})
}

// Bug: the successor's head could precede its description, and a follow in between created a second standby.
func TestArchiveNamesThePredecessorBeforeItHasRecords(t *testing.T) {
	followed(t, 3, func(w *world, a, b *site) {
		b.activate(client.ActivateRequest{All: true})
		b.faults(archivetest.Faults{Slow: time.Second})
		b.put("db", 9, 0)
		successor := &archive.Archive{Store: w.bucket.At(a.index), Volume: b.volume("db").UUID()}
		w.await("the successor's records", func() bool {
			e, err := inventory.ReadEntry(w.t.Context(), successor)
			if err == nil && e.Manifest != nil && e.Continues == nil {
				w.t.Fatalf("the archive has %+v", e)
			}
			return err == nil && e.Manifest != nil
		})
	})
}

// Bug: the history promised any moment, also of the time as a standby, of which it offers only snapshots.
func TestHistoryPromisesNoMomentBeforeTheActivation(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		a.must(a.operator().Set(w.t.Context(), "db", client.SetRequest{HistorySeconds: new(int64(3600))}))
		w.await("the standby's history", func() bool { h := b.status("db").History; return h != nil && !h.Since.IsZero() })
		a.put("db", 2, 0)
		b.awaitFollowed(a, "db")
		if h := b.status("db").History; !h.ExactSince.IsZero() {
			w.t.Errorf("the standby promises any moment since %v", h.ExactSince)
		}
		b.activate(client.ActivateRequest{All: true})
		time.Sleep(2 * time.Second)
		b.put("db", 3, 0)
		b.want("db", b.status("db").History.ExactSince.Format(time.RFC3339), row(2))
	})
}

// Bug: the activation counted as refused, although its record was committed.
func TestStopBetweenCommitAndApplyIsNoRefusal(t *testing.T) {
	followed(t, 1, func(w *world, _, b *site) {
		b.must(b.operator().Follow(w.t.Context(), client.FollowRequest{Stop: true}))
		time.Sleep(time.Minute)
		v := b.volume("db")
		next := *v.Standby()
		next.Phase = writers.Active
		next.Generation++
		v.Applier.Pause()
		result := make(chan error, 1)
		go func() {
			_, err := v.CommitStandby(w.t.Context(), next, writers.NoCommand, nil)
			result <- err
		}()
		w.await("the commit", func() bool { return v.Standby().Phase == writers.Active && v.State().Committed >= v.Standby().Seq })
		synctest.Wait()
		b.killAll()
		if err := <-result; client.OutcomeOf(err) != client.OutcomeUnknown || !errors.Is(err, volume.ErrStopped) {
			w.t.Errorf("got %v, want an unknown outcome", err)
		}
	})
}
