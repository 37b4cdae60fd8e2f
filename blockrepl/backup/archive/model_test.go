package archive_test

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/journal/record"
)

var seedFlag = flag.Uint64("archive-seed", 0, "play one history of TestRestoreMatchesTheVolumeAtEveryNumber")

func upload(w *modeltest.World) {
	u := w.Up[w.Rand.IntN(2)]
	ctx := context.Background()
	if u.Refresh(ctx) != nil {
		return
	}
	if _, err := u.Send(ctx); isFork(err) || errors.Is(err, archive.ErrNoMaster) {
		w.T.Fatal(err)
	}
	switch w.Clock % 8 { // these parts are too few to get an index by themselves
	case 0:
		u.SetIndexer(archive.Indexer{}) // a crash
	case 1, 2, 3, 4, 5:
		u.Indexer().StoreAfter(ctx, u.Archive, 0)
	}
}

// without is a Store that has lost an object.
type without struct {
	objstore.Store
	name string
}

func (s without) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if name == s.name {
		return nil, objstore.ErrMissing
	}
	return s.Store.Get(ctx, name, bytesMax)
}

func (s without) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	return s.Store.List(ctx, dir, after, func(o objstore.Object) error {
		if objstore.Join(dir, o.Name) == s.name {
			return nil
		}
		return visit(o)
	})
}

// checkLosses hides one part at a time. Each restore must be exact or refused.
func checkLosses(w *modeltest.World) (restored, refused int) {
	ctx := context.Background()
	a := w.Up[0].Archive
	s, err := a.Overview(ctx)
	if err != nil {
		w.T.Fatal(err)
	}
	for range min(5, len(s.Segments())) {
		lost, less := s.Segments()[w.Rand.IntN(len(s.Segments()))], *a
		less.Store = without{a.Store, objstore.Join(a.Dir(objstore.SegmentsDir), lost.ObjectName())}
		for _, span := range s.Spans {
			for _, n := range []record.Seq{span.Last.Seq, max(span.First.Seq, lost.From.Seq), lost.To.Seq, span.First.Seq + record.Seq(w.Rand.Uint64N(uint64(span.Last.Seq-span.First.Seq+1)))} {
				if n < span.First.Seq || n > span.Last.Seq {
					continue
				}
				at, m := archive.TimedPos{}, new(modeltest.Memory)
				p, err := restore.NewPlan(ctx, &less, func(seq record.Seq, _ int64) bool { return seq <= n })
				if err == nil && !p.Reaches(n) {
					err = objstore.ErrMissing // as the restore command does
				}
				if err == nil {
					at, err = p.Restore(ctx, m, func(int) {})
				}
				switch {
				case err != nil:
					refused++
				case at.Pos != w.Recs[n-1].Pos() || !bytes.Equal(m.Bytes, w.At(n)):
					w.T.Fatalf("without records %d to %d: number %d is restored as %v, of other content: %v", lost.From.Seq+1, lost.To.Seq, n, at.Pos, !bytes.Equal(m.Bytes, w.At(n)))
				default:
					restored++
				}
			}
		}
	}
	return restored, refused
}

func oneOf[T any](r *rand.Rand, list ...T) T { return list[r.IntN(len(list))] }

func play(w *modeltest.World, steps int) {
	for range steps {
		w.Store.Part = []int{0, 0, 5, 30}[w.Rand.IntN(4)]
		switch w.Rand.IntN(24) {
		case 0:
			w.GoBack()
		case 1:
			w.First = max(w.First, w.Commit-record.Seq(w.Rand.IntN(int(min(w.Commit, 60)))))
		case 2, 3, 4, 5:
			w.StepBase()
		case 6, 7, 8, 9, 10, 11:
			upload(w)
		case 12:
			w.Lead()
			w.Version1 = w.Rand.IntN(2) == 0
			w.Up[0].ChangesSince = oneOf(w.Rand, nil, w.ChangesSince)
		default:
			for range w.Rand.IntN(10) {
				w.Write()
			}
		}
	}
	w.Store.Part = 0
	upload(w) // cuts off a lost master's records
}

// A restore matches the volume byte for byte despite faults of the store, journals and masters, and never
// includes a lost master's abandoned records.
func TestRestoreMatchesTheVolumeAtEveryNumber(t *testing.T) {
	list := []uint64{*seedFlag}
	if *seedFlag == 0 {
		list = nil
		for range 3 {
			list = append(list, seeds.Next(t))
		}
		list = append(list, 1999706897475680054) // has failed once, with a base during an uncommitted resize
	}
	points, restored, refused := 0, 0, 0
	for _, seed := range list {
		if testing.Short() && points >= len(list) { // enough for the check below
			break
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Logf("again: -archive-seed %d", seed)
			var key archive.Key
			if seed%3 == 0 {
				key = bytes.Repeat([]byte{9}, archive.KeyBytes)
			}
			m := storetest.NewMemoryStore()
			m.Versioned, m.Unconditional = seed%2 == 0, seed%5 == 0
			w := modeltest.NewWorld(t, seed, key, m)
			for range modeltest.Short(3, 2) {
				play(w, 60)
				if _, err := w.Up[0].Archive.Manifest(t.Context()); err == nil {
					points += w.Check()
					yes, no := checkLosses(w)
					restored, refused = restored+yes, refused+no
				}
			}
		})
	}
	if *seedFlag == 0 && points < len(list) {
		t.Errorf("%d numbers were restored, want more", points)
	}
	t.Logf("with one object less %d numbers were restored, and %d refused", restored, refused)
}

// Records lost right after the first base, at the start of a line, are detected like any others.
func TestLostRecordsAfterTheFirstBaseAreNotSkipped(t *testing.T) {
	w := modeltest.NewWorld(t, seeds.Next(t), nil, storetest.NewMemoryStore())
	w.Busy = 0
	grow := func() {
		w.Write()
		w.CommitTo(w.Last().Seq)
		upload(w)
	}
	grow()
	w.StepBase()
	w.StepBase()
	for range 8 {
		grow()
	}
	if s, err := w.Up[0].Archive.Overview(t.Context()); err != nil || len(s.Spans) != 1 || s.Spans[0].Bases[0].From != s.Manifest.Timelines[0].From.Pos {
		t.Fatalf("%+v %v, want one base, and records behind it", s, err)
	}
	if restored, refused := checkLosses(w); restored == 0 || refused == 0 {
		t.Errorf("%d numbers were restored, %d refused", restored, refused)
	}
}
