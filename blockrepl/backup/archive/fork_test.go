package archive_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/journal/record"
)

func isFork(err error) bool {
	_, ok := errors.AsType[*archive.Fork](err)
	return ok
}

// wantFork checks the ends of the branches that a restore would list.
func wantFork(w *modeltest.World, want ...record.Pos) {
	w.T.Helper()
	fork, err := w.Up[0].Archive.FindFork(w.T.Context())
	var got []record.Pos
	for _, end := range cmp.Or(fork, new(archive.Fork)).Ends {
		got = append(got, end.Pos)
	}
	byNumber := func(a, b record.Pos) int { return cmp.Or(cmp.Compare(a.Seq, b.Seq), cmp.Compare(a.Sum, b.Sum)) }
	slices.SortFunc(got, byNumber)
	slices.SortFunc(want, byNumber)
	if err != nil || !slices.Equal(got, want) {
		w.T.Fatalf("got the branches %v, %v; want %v", got, err, want)
	}
}

func wantPosition(w *modeltest.World, at record.Pos, want []byte) {
	w.T.Helper()
	p, err := restore.PlanPosition(w.T.Context(), w.Up[0].Archive, at)
	if got := modeltest.Restored(w.T, p, err); !bytes.Equal(got, want) || p.Manifest.Size < int64(len(want)) {
		w.T.Errorf("at %v: got other content, or room for only %d of %d bytes", at, p.Manifest.Size, len(want))
	}
}

func TestOnlyAWholePositionIsParsed(t *testing.T) {
	for text, want := range map[string]bool{"7/00000000000000ab": true, "7/ab": false, "7": false, "": false, "0/00000000000000ab": false, "7/0000000000000000": false, "7/00000000000000abx": false} {
		if at, got := archive.ParsePosition(text); got != want || got && at != (record.Pos{Seq: 7, Sum: 0xab}) {
			t.Errorf("%q: got %v, %t", text, at, got)
		}
	}
}

func TestEveryAbandonedHistoryIsRestorableUntilItExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(modeltest.Noon)) // until after the times of the records, so that backups can expire
		w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
		a, ctx := w.Up[0].Archive, t.Context()
		shared := live(w, 0, 2)
		lost := map[record.Pos][]byte{}
		for i := range 2 {
			w.Add(record.NewResize(w.VolumeSize + 4096))
			end := live(w, 0, 30)
			w.Send(0, false)
			lost[end.Pos()] = w.At(end.Seq)
			revert(w, shared.Seq)
			live(w, i+1, 2)
			prevail(w)
		}
		p, err := restore.PlanNewest(ctx, a)
		if err != nil {
			t.Fatal(err)
		}
		rivals := p.Abandoned()
		if len(rivals) != len(lost) {
			t.Fatalf("got %v, want %d branches", rivals, len(lost))
		}
		for _, end := range rivals {
			wantPosition(w, end.To, lost[end.To])
		}
		if _, err := restore.PlanPosition(ctx, a, record.Pos{Seq: shared.Seq, Sum: 1}); !archive.IsDamage(err) {
			t.Errorf("an unknown checksum: got %v", err)
		}
		for range 3 {
			live(w, 0, 1)
			w.NextBase(retention.Keep{Age: time.Nanosecond})
		}
		if _, err := restore.PlanPosition(ctx, a, rivals[0].To); !errors.Is(err, restore.ErrNoPoint) {
			t.Errorf("after the expiry: got %v", err)
		}
	})
}

// Bug: a copy's newest writes were pruned at once if the prevailing history's last write was older than the retention.
func TestAbandonedHistoryExpiresByItsOwnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		keep := retention.Keep{Age: 24 * time.Hour}
		time.Sleep(time.Until(modeltest.Noon) + 2*keep.Age)
		w, m := modeltest.FilledWorld(t, 5, 1<<20, false)
		a, ctx := w.Up[0].Archive, t.Context()
		shared := live(w, 0, 2)
		w.Clock = time.Now().UnixNano()
		lost := live(w, 0, 5)
		content := w.At(lost.Seq)
		w.Send(0, false)
		revert(w, shared.Seq)
		w.Clock = shared.Time
		live(w, 0, 20)
		prevail(w)
		w.NextBase(retention.Keep{})
		keep = keep.WithAbandoned(w.Up[0].Abandonments())
		prune := func(wantHolds int) {
			t.Helper()
			lock, err := a.Lock(ctx, "a")
			if err != nil {
				t.Fatal(err)
			}
			_, err = retention.Prune(ctx, a, lock, keep, time.Now())
			if err := errors.Join(err, lock.Release(ctx)); err != nil {
				t.Fatal(err)
			}
			holds, err := retention.Holds(ctx, a, "db", keep, time.Now())
			if err != nil || len(holds) != wantHolds {
				t.Errorf("got %v, %v; want %d holds", holds, err, wantHolds)
			}
		}
		prune(1)
		modeltest.Describe(t, a, archive.Description{Name: "db", Size: w.VolumeSize})
		m.Age(2 * keep.Age)
		if r := (&retention.Pruner{Store: m, Age: keep.Age}).Prune(ctx, []*inventory.Entry{{Description: archive.Description{Volume: a.Volume}}})[0]; r.Err != nil {
			t.Errorf("elsewhere: %v", r.Err)
		}
		wantPosition(w, lost.Pos(), content)
		time.Sleep(keep.Age + time.Minute)
		prune(0)
		if _, err := restore.PlanPosition(ctx, a, lost.Pos()); !archive.IsDamage(err) && !errors.Is(err, restore.ErrNoPoint) {
			t.Errorf("after the expiry: got %v", err)
		}
	})
}

// Uploader 1 is the original, and uploader 0 is a copy that was made with its memory.
func TestForkIsFoundAlthoughNoSenderHasMetIt(t *testing.T) {
	for _, writes := range []int{2, 5, 20} {
		w := modeltest.NewWorld(t, 5, nil, keepsVersions{storetest.NewMemoryStore()})
		a, ctx := w.Up[0].Archive, t.Context()
		w.Busy = 0
		w.Put(0, 1<<20)
		w.NextBase(retention.Keep{})
		shared := w.Commit
		w.Scatter(5, 1<<20)
		w.Send(1, false)
		vouched, content, earlier := w.Last(), w.At(w.Commit), w.At(w.Commit-2)
		short, err := a.PutRecords(ctx, w.Recs[shared-1].Pos(), w.Recs[shared:shared+1])
		if err != nil {
			t.Fatal(err)
		}
		wantFork(w) // a concurrent sender's segment is no branch
		if err := a.Store.Delete(ctx, a.SegmentName(short)); err != nil {
			t.Fatal(err)
		}
		revert(w, shared)
		w.Scatter(writes, 1<<20)
		if _, err := w.Up[0].Send(ctx); err != nil {
			t.Fatal(err)
		}
		wantFork(w, vouched, w.Last())
		wantPosition(w, vouched, content)
		wantPosition(w, record.Pos{Seq: vouched.Seq - 2, Sum: vouched.Sum}, earlier)
		wantPosition(w, w.Last(), w.At(w.Commit))
	}
}

// Bug: a sender whose epoch was older stored nothing, so that restores gave the other side's writes without a word.
func TestSenderKeepsItsBranchBesideALaterEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
		u, ctx := w.Up[0], t.Context()
		shared := live(w, 0, 2)
		other := live(w, 1, 5)
		content := w.At(other.Seq)
		w.Send(0, false)
		revert(w, shared.Seq)
		send := func() error {
			if err := u.Refresh(ctx); err != nil {
				t.Fatal(err)
			}
			_, err := u.Send(ctx)
			return err
		}
		live(w, 0, 2)
		u.Masterless = true
		for range 2 {
			if err := send(); !errors.Is(err, archive.ErrNoMaster) {
				t.Fatalf("without a master: got %v", err)
			}
			wantFork(w)
			time.Sleep(archive.QuietFor)
		}
		u.Masterless = false
		for range 2 {
			live(w, 0, 10)
			if err := send(); !isFork(err) || u.OpenFork() == nil {
				t.Fatalf("got %v, want a fork", err)
			}
			wantFork(w, other.Pos(), w.Last())
			wantPosition(w, w.Last(), w.At(w.Commit))
			time.Sleep(archive.QuietFor / 2)
		}
		w.First = w.Commit // the stored branch must close the gap
		if err := send(); err != nil || u.SuspectsFork() || u.StoredManifest().Forked {
			t.Fatalf("the fork outlives the other branch, or %v", err)
		}
		wantFork(w)
		w.Newest()
		wantPosition(w, other.Pos(), content)
	})
}

// Bug: if the old side of a split brain died before it had marked the manifest, restores gave the other side's writes without a word.
func TestUnmarkedBranchInAnOlderEpochIsAForkUnlessAnOldReleaseMayHaveLeftIt(t *testing.T) {
	w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
	u, ctx := w.Up[0], t.Context()
	shared := live(w, 0, 2)
	live(w, 0, 5)
	older := slices.Clone(w.Recs[shared.Seq:])
	revert(w, shared.Seq)
	live(w, 1, 3)
	w.Send(0, false)
	if _, err := u.Archive.PutRecords(ctx, shared.Pos(), older); err != nil {
		t.Fatal(err)
	}
	wantFork(w, older[len(older)-1].Pos(), w.Last())

	h := u.StoredManifest().Clone()
	h.Listed = record.Epoch{} // as 0.5.0 and 0.6.0 store it
	object, err := u.Archive.SealManifest(h)
	if err := errors.Join(err, u.Archive.Store.Put(ctx, u.Archive.ManifestName(), object, false)); err != nil {
		t.Fatal(err)
	}
	wantFork(w)
	live(w, 1, 1)
	w.Send(0, false) // after an upgrade
	wantFork(w)
	w.Newest()
}

// Bug: the writes that a promotion gave up were a fork, if their sender had died before it had added them to the manifest.
func TestPromotionAbandonsATailThatTheManifestLacks(t *testing.T) {
	w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
	shared := live(w, 0, 2)
	w.Send(0, false)
	lost := live(w, 0, 5)
	content := w.At(lost.Seq)
	if _, err := w.Up[0].Archive.PutRecords(t.Context(), shared.Pos(), w.Recs[shared.Seq:]); err != nil {
		t.Fatal(err)
	}
	revert(w, shared.Seq)
	live(w, 1, 3)
	w.Send(1, true)
	wantFork(w)
	w.Newest()
	wantPosition(w, lost.Pos(), content)
}

func TestAbandonedBranchThatGrowsIsAForkAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
		u, ctx := w.Up[0], t.Context()
		shared := live(w, 0, 2)
		live(w, 0, 5)
		w.Send(0, false)
		last := w.Recs[w.Commit-1]
		revert(w, shared.Seq)
		live(w, 1, 3)
		w.Send(0, false)
		wantFork(w)
		for range 3 { // as the other side's sender does
			next := record.NewZero(0, 512)
			next.Volume, next.Origin = last.Volume, last.Origin
			next.Seal(last.Epoch, last.Pos(), last.Time+1)
			h := u.StoredManifest()
			h.Forked = true
			_, err := u.Archive.PutRecords(ctx, last.Pos(), []*record.Record{next})
			object, unsealed := u.Archive.SealManifest(h)
			if err := errors.Join(err, unsealed, u.Archive.Store.Put(ctx, u.Archive.ManifestName(), object, false)); err != nil {
				t.Fatal(err)
			}
			last = next
			w.Send(0, false)
			wantFork(w, last.Pos(), w.Last())
			time.Sleep(archive.QuietFor)
		}
		w.Send(0, false)
		wantFork(w)
	})
}

func TestFormatOfAForkedManifest(t *testing.T) {
	var h archive.Manifest
	if err := json.Unmarshal([]byte(`{"forked":true,"listed_from":"7.a"}`), &h); err != nil || !h.Forked || h.Listed.Counter != 7 {
		t.Errorf("got %+v, %v", h, err)
	}
}

// unloadable is a store whose manifests cannot be read.
type unloadable struct{ objstore.Store }

func (unloadable) Load(context.Context, string, int) ([]byte, string, error) {
	return nil, "", errors.New("the store is away")
}

// Bug: the fork hid the failure, so the master named no other sender.
func TestSenderThatLosesTheStoreOnlySuspectsItsFork(t *testing.T) {
	w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
	u, ctx := w.Up[0], t.Context()
	shared := live(w, 0, 2)
	live(w, 0, 5)
	w.Send(0, false)
	revert(w, shared.Seq)
	live(w, 0, 20)
	if err := u.Refresh(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := u.Send(ctx); !isFork(err) {
		t.Fatalf("got %v, want a fork", err)
	}
	u.Archive.Store = unloadable{u.Archive.Store}
	if err := u.Refresh(ctx); err == nil || u.OpenFork() != nil || !u.SuspectsFork() {
		t.Errorf("got %v, the open fork %v, and a suspicion: %t", err, u.OpenFork(), u.SuspectsFork())
	}
}

// Bug: two living sides abandoned each other's branch in every round.
func TestRevivedBranchMustBeQuietAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
		u := w.Up[0]
		shared := live(w, 0, 2)
		other := live(w, 0, 5)
		w.Send(0, false)
		revert(w, shared.Seq)
		live(w, 0, 20)
		prevail(w)
		wantFork(w)
		h := u.StoredManifest().Clone()
		h.Abandonments, h.Forked = nil, true // as the other side's sender does
		object, err := u.Archive.SealManifest(h)
		if err := errors.Join(err, u.Archive.Store.Put(t.Context(), u.Archive.ManifestName(), object, false)); err != nil {
			t.Fatal(err)
		}
		w.Send(0, false)
		wantFork(w, other.Pos(), w.Last())
		time.Sleep(archive.QuietFor)
		w.Send(0, false)
		wantFork(w)
	})
}

// Bug: after a split brain was resolved, the losing branch kept the fork open for ten minutes.
func TestOnlyAnOverruledBranchIsAbandonedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
		u := w.Up[0]
		shared := live(w, 0, 2)
		other := live(w, 1, 5)
		content := w.At(other.Seq)
		w.Send(0, false)
		revert(w, shared.Seq)
		live(w, 2, 20)
		w.Send(0, false)
		revive := func() {
			h := u.StoredManifest().Clone()
			h.Abandonments, h.Forked = nil, true // as the other side's sender does
			object, err := u.Archive.SealManifest(h)
			if err := errors.Join(err, u.Archive.Store.Put(t.Context(), u.Archive.ManifestName(), object, false)); err != nil {
				t.Fatal(err)
			}
		}
		revive()
		u.Overruled = shared.Epoch
		w.Send(0, false)
		wantFork(w, other.Pos(), w.Last())
		u.Overruled, u.Masterless = other.Epoch, true
		w.Send(0, false)
		wantFork(w, other.Pos(), w.Last())
		u.Masterless = false
		w.Send(0, false)
		wantFork(w)
		wantPosition(w, other.Pos(), content)

		revive() // the overruled side still runs
		w.Send(0, false)
		wantFork(w, other.Pos(), w.Last())
		time.Sleep(archive.QuietFor)
		w.Send(0, false)
		wantFork(w)
	})
}
