package standby_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// Bug: no archived record tied the standby to the abandoned history, so it kept the forgotten writes.
func TestStandbyLeavesAForgottenStateWhoseRecordIsPruned(t *testing.T) {
	t.Run("the clock runs on", func(t *testing.T) { leavePrunedState(t, 0, false) })
	t.Run("the clock goes back", func(t *testing.T) { leavePrunedState(t, 6*time.Hour, false) })
	t.Run("the epochs show nothing either", func(t *testing.T) { leavePrunedState(t, 6*time.Hour, true) })
}

// leavePrunedState puts a source back while its standby is away, and the source's clock by clockBack. With
// oldPosition, the standby has stored its position as release 0.5.0 does.
func leavePrunedState(t *testing.T, clockBack time.Duration, oldPosition bool) {
	var slow [2]atomic.Int64 // by site
	w := &world{tune: func(s *site, o *server.Options) {
		o.Wall = func() time.Time { return time.Now().Add(-time.Duration(slow[s.index].Load())) }
		o.Archive.Bases = time.Minute
		o.Archive.Keep.Age = time.Minute
	}}
	w.begin(t, 1, 1, func(w *world) {
		a, b := w.a, w.b
		a.create(disk, 8*slotApart)
		a.put(disk, 1, 0)
		a.awaitArchived(disk)
		b.follow(client.FollowRequest{})
		putBack := a.saveMachines()
		a.put(disk, 2, slices.Repeat([]int{1}, 20)...)
		a.killAll() // so that the standby's epoch is later than the one that the server begins again
		a.startAll()
		a.put(disk, 2, 1)
		b.awaitSameRecord(a, disk)
		if oldPosition {
			time.Sleep(time.Minute) // virtual time, until the follower is idle
			state := *b.volume(disk).Standby()
			state.Has.EpochSum, state.Proof = 0, nil
			b.must(b.volume(disk).CommitStandby(w.t.Context(), state, writers.NoCommand, nil))
		}
		reached := b.volume(disk).Standby().Has.Seq
		b.killAll()
		stored := archive.Archive{Store: w.bucket.At(0), Volume: a.volume(disk).UUID()}
		w.await("the pruning of the standby's record", func() bool {
			a.put(disk, 2, 1)
			time.Sleep(time.Minute) // virtual time, for a base
			left, err := stored.Segments(w.t.Context(), 0)
			return err == nil && len(left) > 0 && left[0].From.Seq > reached
		})
		slow[a.index].Store(int64(clockBack))
		putBack()
		a.put(disk, 3, 2)
		w.await("the backup", a.vouches)
		a.wantRestored(disk, "", row(1, 0, 3))
		b.startAll() // any earlier, it would catch up with the end of the forgotten history
		if oldPosition {
			w.await("the standby's doubt", func() bool {
				v := b.leader(disk)
				return v != nil && strings.Contains(b.status(disk).Standby.Failure, archive.ErrUnplaced.Error())
			})
			// Bug: the only advice was to remove the standby, which is the only copy if the source's cluster is lost.
			time.Sleep(6 * time.Minute) // virtual time, until the standby is late
			st := b.status(disk)
			if strings.Contains(st.Reason, "volume remove") {
				w.t.Errorf("the reason %q advises a removal", st.Reason)
			}
			keep, remove, _ := strings.Cut(st.Next, "backup activate "+disk+" --accept-loss")
			if !strings.Contains(keep, "cluster is lost") || strings.Contains(keep, "volume remove") || !strings.Contains(remove, "nobody needs the standby's content and snapshots") {
				w.t.Errorf("got %q and %q, want the activation first, and the removal only with what it loses", keep, remove)
			}
			b.wantActivatedOnlyOnPurpose(row(1, 2))
			return
		}
		wantEverywhere(a, b, row(1, 0, 3))
	})
}

// Bug: the dry run did not read the archive, so it named an older state, and missed that the archive was away.
func TestDryRunOfAnActivationGivesItsAnswer(t *testing.T) {
	for _, away := range []bool{false, true} {
		followed(t, 1, func(w *world, a, b *site) {
			b.faults(storeGone)
			a.put("db", 2, 1)
			a.awaitArchived("db")
			time.Sleep(time.Minute) // virtual time, for the record that detaches the client
			a.killAll()
			if !away {
				b.faults(archivetest.Faults{})
			}
			preview := b.activate(client.ActivateRequest{Volumes: []string{"db"}, DryRun: true})[0]
			got := b.activate(client.ActivateRequest{Volumes: []string{"db"}})[0]
			if preview.Number != got.Number || !preview.Time.Equal(got.Time) || (preview.Incomplete != "") != away || (got.Incomplete != "") != away {
				w.t.Errorf("archive away %v: the dry run gives %+v, and the activation %+v", away, preview, got)
			}
		})
	}
}

// Bug: the dry run was refused for an abandoned state, which the activation leaves when it catches up.
func TestDryRunOfAnActivationLeavesAnAbandonedBranch(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		a, b := w.a, w.b
		a.create(disk, 8*slotApart)
		a.put(disk, 1, 0)
		a.awaitArchived(disk)
		b.follow(client.FollowRequest{})
		putBack := a.saveMachines()
		a.put(disk, 2, slices.Repeat([]int{1}, 20)...)
		b.awaitSameRecord(a, disk)
		b.faults(storeGone)
		putBack()
		a.put(disk, 3, 2)
		w.await("the backup", a.vouches)
		time.Sleep(time.Minute) // virtual time, for the record that detaches the client
		a.killAll()
		b.faults(archivetest.Faults{})
		preview := b.activate(client.ActivateRequest{Volumes: []string{disk}, DryRun: true})[0]
		got := b.activate(client.ActivateRequest{Volumes: []string{disk}})[0]
		if preview.Failure != "" || preview.WrongBlocks || got.Failure != "" || preview.Number != got.Number {
			w.t.Errorf("the dry run gives %+v, and the activation %+v", preview, got)
		}
		b.want(disk, "", row(1, 0, 3))
	})
}

func (s *site) wantActivatedOnlyOnPurpose(want stamps) {
	s.w.t.Helper()
	for _, q := range []client.ActivateRequest{{DryRun: true}, {IgnoreArchive: true}, {}} {
		q.Volumes = []string{disk}
		r, err := s.operator().Activate(s.w.t.Context(), q)
		if !strings.Contains(fmt.Sprint(r.Volumes, err), "--accept-loss") || !s.volume(disk).Standby().IsStandby() {
			s.w.t.Fatalf("%+v: got %+v, %v; want a refusal", q, r, err)
		}
	}
	if got := s.activate(client.ActivateRequest{Volumes: []string{disk}, AcceptLoss: true})[0]; got.Failure != "" || !got.WrongBlocks || strings.Contains(got.Incomplete, "volume remove") {
		s.w.t.Errorf("got %+v, want a warning that advises no removal", got)
	}
	s.want(disk, "", want)
}

// Bug: if the source died before it had abandoned its forgotten writes, an activation gave them.
func TestActivationOfAForkedSourceIsRefused(t *testing.T) {
	for _, clockBack := range []time.Duration{0, 6 * time.Hour} {
		var slow [2]atomic.Int64 // by site
		w := &world{tune: func(s *site, o *server.Options) {
			rareAudits(s, o)
			o.Wall = func() time.Time { return time.Now().Add(-time.Duration(slow[s.index].Load())) }
		}}
		w.begin(t, 1, 1, func(w *world) {
			a, b := w.a, w.b
			a.create(disk, 8*slotApart)
			a.put(disk, 1, 0)
			a.awaitArchived(disk)
			b.follow(client.FollowRequest{})
			putBack := a.saveMachines()
			a.put(disk, 2, slices.Repeat([]int{1}, 20)...)
			a.killAll() // so that the forgotten epoch is the later one, which the source leaves alone for ten minutes
			a.startAll()
			a.put(disk, 2, 1)
			time.Sleep(time.Minute) // virtual time, for the record that detaches the client
			b.awaitSameRecord(a, disk)
			slow[a.index].Store(int64(clockBack))
			putBack()
			a.put(disk, 3, 2)
			time.Sleep(3 * time.Minute) // virtual time, until the standby has listed the heartbeats of all periods
			a.killAll()
			b.wantActivatedOnlyOnPurpose(row(1, 2))
		})
	}
}

// The rebuilt manifest has a proof of a lower number than the standby's, so the activation is not refused for the rebuilding.
func TestActivationGivesNoAbandonedStateAfterALostManifest(t *testing.T) {
	for _, story := range []lostBranch{{}, {lostFirst: true}, {laterWrites: 40}, {lostFirst: true, laterWrites: 40}} {
		t.Run(fmt.Sprintf("%+v catches up", story), func(t *testing.T) {
			story.play(t, func(w *world) {
				if got := w.b.activate(client.ActivateRequest{Volumes: []string{disk}})[0]; got.Failure != "" {
					w.t.Fatal(got.Failure)
				}
				w.b.want(disk, "", row(1, 0, 3))
			})
		})
		t.Run(fmt.Sprintf("%+v cannot catch up", story), func(t *testing.T) {
			story.play(t, func(w *world) {
				w.loseAll("chunks/")
				if got := w.b.activate(client.ActivateRequest{Volumes: []string{disk}})[0]; !strings.Contains(got.Failure, "has abandoned") {
					w.t.Errorf("got %+v, want a refusal", got)
				}
			})
		})
	}
}

// lostBranch is a story in which a source goes back and loses its manifest, while its standby cannot read the archive.
type lostBranch struct {
	lostFirst   bool // the manifest is lost before the source goes back, instead of afterwards
	laterWrites int  // by the source, after the proof of its new branch; 40 take it past the standby's number
}

// play calls check once the source has died, and the standby can read the archive again.
func (story lostBranch) play(t *testing.T, check func(*world)) {
	(&world{tune: rareAudits}).begin(t, 1, 1, func(w *world) {
		a, b := w.a, w.b
		loseManifest := func() {
			a.killAll()
			w.loseAll("heads/")
			a.startAll()
			w.await("the mended backup", a.vouches)
		}
		a.create(disk, 8*slotApart)
		a.put(disk, 1, 0)
		a.awaitArchived(disk)
		b.follow(client.FollowRequest{})
		putBack := a.saveMachines()
		a.put(disk, 2, slices.Repeat([]int{1}, 20)...)
		b.awaitSameRecord(a, disk)
		b.faults(storeGone)
		if story.lostFirst {
			a.put(disk, 2, 1)
			loseManifest()
		}
		putBack()
		a.put(disk, 3, 2)
		w.await("the backup", a.vouches)
		if !story.lostFirst {
			loseManifest()
		}
		a.put(disk, 3, slices.Repeat([]int{2}, story.laterWrites)...)
		w.await("the backup of the later writes", a.vouches)
		a.killAll()
		b.faults(archivetest.Faults{})
		check(w)
	})
}
