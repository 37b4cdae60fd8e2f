package archive_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// forked is a volume that has gone back, and has written fewer records since than its archive holds.
type forked struct {
	*modeltest.World
	a      *archive.Archive
	shared record.Pos
	lost   []*record.Record
}

func newForked(t *testing.T) *forked {
	w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
	w.Send(0, false)
	f := &forked{World: w, a: w.Up[0].Archive, shared: w.Last()}
	w.Scatter(10, 1<<20)
	w.NextBase(retention.Keep{})
	w.Scatter(10, 1<<20)
	w.Send(0, false)
	f.lost = append(f.lost, w.Recs[f.shared.Seq:]...)
	revert(w, f.shared.Seq)
	w.Scatter(3, 1<<20)
	return f
}

func (f *forked) must(_ any, err error) {
	f.T.Helper()
	if err != nil {
		f.T.Fatal(err)
	}
}

func (f *forked) lostEnd() *record.Record { return f.lost[len(f.lost)-1] }

// grow archives one more record of the other history, from a new mastership of server.
func (f *forked) grow(server string) {
	last, r := f.lostEnd(), record.NewZero(0, 512)
	r.Volume, r.Origin = last.Volume, last.Origin
	r.Seal(record.Epoch{Counter: last.Epoch.Counter + 1, Server: record.MustServerID(server)}, last.Pos(), last.Time+1)
	f.must(f.a.PutRecords(f.T.Context(), last.Pos(), []*record.Record{r}))
	f.lost = append(f.lost, r)
}

// loseFork removes the first log segment of the other history, as a slow listing would too.
func (f *forked) loseFork() {
	segments, err := f.a.Segments(f.T.Context(), f.shared.Seq)
	f.must(nil, err)
	for _, p := range segments {
		if p.From.Seq <= f.Commit && p.To == f.lost[p.To.Seq-f.shared.Seq-1].Pos() {
			f.must(nil, f.a.Store.Delete(f.T.Context(), f.a.SegmentName(p)))
		}
	}
}

func (f *forked) editManifest(change func(*archive.Manifest)) {
	h, err := f.a.Manifest(f.T.Context())
	f.must(h, err)
	change(h)
	object, err := f.a.SealManifest(h)
	f.must(object, err)
	f.must(nil, f.a.Store.Put(f.T.Context(), f.a.ManifestName(), object, false))
}

func (f *forked) giveUp() {
	s, err := f.a.FindStray(f.T.Context(), f.World)
	if s == nil {
		f.T.Fatalf("got no stray chain, and %v", err)
	}
	f.Up[0].GiveUp(s)
}

func TestStrayChainIsAbandonedWithItsBases(t *testing.T) {
	f := newForked(t)
	f.giveUp()
	if gap := f.Send(0, false); gap == "" {
		t.Error("got no reason for the cut")
	}
	f.Newest()
	f.Check()
	if s, err := f.a.FindStray(t.Context(), f.World); s != nil || err != nil {
		t.Errorf("got %v, %v after the repair", s, err)
	}
}

func TestNoChainIsAbandonedWithoutEvidence(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*forked)
		stray  bool
		err    error
	}{
		"a deposed master has committed nothing": {change: func(f *forked) { f.Commit = f.shared.Seq }},
		"this server has joined that history":    {change: func(f *forked) { f.Recs = append(f.Recs[:f.shared.Seq], f.lost[:3]...) }},
		"the chain has grown":                    {change: func(f *forked) { f.grow("a") }, stray: true},
		"a successor has written the chain":      {change: func(f *forked) { f.grow("b") }, err: archive.ErrStrayEnd},
		"a log segment is not listed":            {change: (*forked).loseFork, err: archive.ErrStrayEnd},
		"the manifest has a later epoch": {err: archive.ErrStrayEnd, change: func(f *forked) {
			f.grow("a")
			r := f.lostEnd()
			f.editManifest(func(h *archive.Manifest) {
				h.Epochs = append(h.Epochs, archive.Epoch{Epoch: r.Epoch, First: r.Seq, Sum: r.Sum})
			})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newForked(t)
			f.giveUp()
			c.change(f)
			if s, err := f.a.FindStray(t.Context(), f.World); (s != nil) != c.stray || !errors.Is(err, c.err) {
				t.Errorf("got %v, %v; want a stray chain: %t, and %v", s, err, c.stray, c.err)
			}
			f.must(nil, f.Up[0].Refresh(t.Context()))
			if _, err := f.Up[0].Send(t.Context()); !errors.Is(err, archive.ErrNewer) {
				f.must(nil, err)
			}
			inv, err := f.a.Inventory(t.Context())
			f.must(inv, err)
			if h := inv.Manifest; len(h.Abandonments) > 0 || h.End().Pos != f.lostEnd().Pos() {
				t.Errorf("the archive ends at %v, and has abandoned %v", h.End(), h.Abandonments)
			}
		})
	}
}

func TestStrayChainIsConfirmedOnlyAfterItStopsGrowing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w archive.StrayWatch
		for i, end := range []record.Seq{5, 5, 6, 6, 6} {
			err := w.Confirm(&archive.Stray{End: archive.TimedPos{Pos: record.Pos{Seq: end}}})
			if (err == nil) != (i == 4) {
				t.Errorf("call %d: got %v", i, err)
			}
			time.Sleep(archive.NewerFor / 2)
		}
	})
}

func TestStandbyIsGivenUpOnlyForALaterProofOfTheLivingHistory(t *testing.T) {
	prove := func(h *archive.Manifest, at record.Pos) { h.Proof.Number, h.Proof.Sum = uint64(at.Seq), at.Sum }
	for name, c := range map[string]struct {
		change func(*forked, *archive.Manifest)
		want   bool
	}{
		"a longer history":           {func(*forked, *archive.Manifest) {}, true},
		"a history of equal length":  {func(f *forked, _ *archive.Manifest) { f.lost = f.lost[:f.Commit-f.shared.Seq] }, true},
		"the proven state":           {func(f *forked, _ *archive.Manifest) { f.lost = f.Recs }, false},
		"a proof of a shared record": {func(f *forked, h *archive.Manifest) { prove(h, f.shared) }, false},
		"a stale manifest":           {func(f *forked, h *archive.Manifest) { h.Proof.Time = time.Unix(0, f.lost[0].Time) }, false},
		"a successor's history":      {func(f *forked, _ *archive.Manifest) { f.grow("b") }, false},
		"a lost log segment":         {func(f *forked, _ *archive.Manifest) { f.loseFork() }, false},
		"a proof of an abandoned record": {func(f *forked, h *archive.Manifest) {
			prove(h, f.lost[0].Pos())
			f.lost = f.Recs
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newForked(t)
			f.giveUp()
			f.Send(0, false)
			f.editManifest(func(h *archive.Manifest) {
				prove(h, f.Last())
				h.Proof.Time = time.Unix(0, f.Clock+1)
				c.change(f, h)
			})
			r := f.lostEnd()
			if got, err := f.a.LeftAt(t.Context(), writers.Moment{Seq: r.Seq, Sum: r.Sum, Epoch: r.Epoch, Time: r.Time}); (got > 0) != c.want || got > f.shared.Seq+1 || err != nil {
				t.Errorf("got %d, %v; want a fork after %d: %t", got, err, f.shared.Seq, c.want)
			}
		})
	}
}

func TestDifferenceOfHistoriesBeginsAfterTheFork(t *testing.T) {
	f := newForked(t)
	want := f.shared.Seq + 1
	s, err := f.a.FindStray(t.Context(), f.World)
	f.must(s, err)
	if d := archive.HistoryDifference(s.First, s.Contradicted, 1<<20, time.Now()); d.First != uint64(want) || d.Number != uint64(f.Commit) {
		t.Errorf("the archive: got %d to %d, want %d to %d", d.First, d.Number, want, f.Commit)
	}
	f.giveUp()
	f.Send(0, false)
	f.editManifest(func(h *archive.Manifest) {
		h.Proof.Number, h.Proof.Sum, h.Proof.Time = uint64(f.Last().Seq), f.Last().Sum, time.Unix(0, f.Clock+1)
	})
	r := f.lostEnd()
	if got, err := f.a.LeftAt(t.Context(), writers.Moment{Seq: r.Seq, Sum: r.Sum, Epoch: r.Epoch, Time: r.Time}); got != want || err != nil {
		t.Errorf("a standby: got %d, %v; want %d", got, err, want)
	}
}

func TestVetoPostponesEveryAbandonment(t *testing.T) {
	// unaware returns a volume whose uploader 0 has not seen the other history.
	unaware := func(w *modeltest.World) *modeltest.World {
		w.Busy = 0
		w.Put(0, 1<<20)
		w.NextBase(retention.Keep{})
		saved := w.Commit
		w.Scatter(20, 1<<20)
		w.Send(1, false)
		revert(w, saved)
		w.Scatter(2, 1<<20)
		return w
	}
	for name, begin := range map[string]func(*testing.T) *modeltest.World{
		"a pending GiveUp": func(t *testing.T) *modeltest.World {
			f := newForked(t)
			f.giveUp()
			return f.World
		},
		"a conflict of manifests": func(t *testing.T) *modeltest.World {
			w := unaware(modeltest.NewWorld(t, 5, nil, storetest.NewMemoryStore()))
			w.Lead()
			w.Scatter(2, 1<<20)
			return w
		},
		"a longer chain beside the own one": func(t *testing.T) *modeltest.World {
			return unaware(modeltest.NewWorld(t, 5, nil, keepsVersions{storetest.NewMemoryStore()}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, veto := begin(t), errors.New("a twin runs")
			u := w.Up[0]
			u.Veto = func() error { return veto }
			for range 2 {
				if _, err := u.Send(t.Context()); err != nil && !errors.Is(err, veto) {
					t.Fatal(err)
				}
				if err := u.Refresh(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			if got := u.StoredManifest().Abandonments; len(got) > 0 {
				t.Fatalf("%v is abandoned in spite of the veto", got)
			}
			veto = nil
			w.Send(0, false)
			if len(u.StoredManifest().Abandonments) == 0 {
				t.Error("nothing is abandoned after the veto")
			}
			w.Newest()
		})
	}
}
