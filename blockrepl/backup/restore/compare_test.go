package restore_test

import (
	"bytes"
	"errors"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The world writes single sectors, trims and grows, also while a base is copied.
func TestComparisonOfABusyVolumeRaisesNoFalseAlarm(t *testing.T) {
	for seed := range uint64(modeltest.Short(12, 4)) {
		t.Log("seed", seed)
		m := storetest.NewMemoryStore()
		w := modeltest.NewWorld(t, seed, []archive.Key{nil, make(archive.Key, archive.KeyBytes)}[seed%2], m)
		for day := range 4 {
			w.Version1 = day == 0 && seed%4 > 1
			w.Writes(15)
			b := w.NextBase(retention.Keep{})
			w.Lead()
			w.Writes(15)
			measured := w.Measure()
			if day == 1 { // clients have overwritten every block since
				measured.SumOf = func(int64) sums.Sum { return 77 }
			}
			if day == 2 {
				m.DropSums()
			}
			w.Writes(5)
			w.WantDiffering(b, measured)
			w.Newest()
		}
	}
}

func TestComparisonFindsAnyBlockThatChangedWithoutARecord(t *testing.T) {
	w, _ := modeltest.FilledWorld(t, 1, archive.ChunkBytes+1<<20, false)
	w.Put(archive.BlockBytes, archive.BlockBytes)
	b := w.NextBase(retention.Keep{})
	w.Put(2*archive.BlockBytes, archive.BlockBytes+512)
	w.Add(record.NewTrim(8*archive.BlockBytes, archive.BlockBytes))
	w.Writes(0)
	for where, off := range map[string]int64{"the first layer": archive.ChunkBytes, "the second layer": archive.BlockBytes, "a record": 2 * archive.BlockBytes,
		"the rest of a partly written block": 4*archive.BlockBytes - 1, "a trim": 8 * archive.BlockBytes, "a hole": 2*archive.ChunkBytes - 1, "the short last block": modeltest.ImageSize - 1} {
		t.Log(where)
		w.Image[off] ^= 1
		w.WantDiffering(b, w.Measure(), off/archive.ChunkBytes)
		w.Image[off] ^= 1
	}
	clear(w.Image[:archive.BlockBytes])
	m := w.Measure()
	w.WantDiffering(b, m, 0)
	m.Unknown = []int64{0}
	w.WantDiffering(b, m)
}

func TestBlockThatTheRecordOfChangesOmitsIsFoundAndMended(t *testing.T) {
	for name, omitted := range map[string]*record.Record{"a write": record.NewWrite(archive.ChunkBytes, bytes.Repeat([]byte{1}, archive.BlockBytes)), "a hole": record.NewTrim(archive.ChunkBytes, archive.BlockBytes)} {
		t.Run(name, func(t *testing.T) {
			w, _ := modeltest.FilledWorld(t, 1, 2*archive.ChunkBytes, false)
			w.Add(omitted)
			w.Put(0, archive.BlockBytes)
			w.Up[0].ChangesSince = func(e record.Epoch, seq record.Seq) archive.Changes { return w.ChangesSince(e, max(seq, omitted.Seq)) }
			wrong := w.NextBase(retention.Keep{})
			w.WantDiffering(wrong, w.Measure(), 1)
			w.BytesRead = 0
			c, err := w.Up[0].BeginCopy(t.Context(), nil)
			if err == nil {
				err = c.Run(t.Context(), w, archive.CopyOptions{Mending: &archive.Mending{Base: wrong.BaseName, Ranges: []int64{1}}}, func() (record.Seq, error) { return w.Commit, nil })
			}
			if err != nil {
				t.Fatal(err)
			}
			mended, _, err := c.Finish(t.Context(), retention.Keep{})
			if err != nil || mended.BaseName == wrong.BaseName || w.BytesRead > archive.ChunkBytes {
				t.Fatalf("got the base %v after reading %d bytes, %v; want a new name, and one range read", mended, w.BytesRead, err)
			}
			w.WantDiffering(mended, w.Measure())
			w.Newest()
		})
	}
}

func TestBaseWithoutChecksumsIsDownloadedOnceAndInTurns(t *testing.T) {
	w, m := modeltest.FilledWorld(t, 1, 2*archive.ChunkBytes, false)
	w.Put(0, 1<<20)
	b := w.NextBase(retention.Keep{})
	m.DropSums()
	m.Fetched = 0
	turns := 0
	for complete := false; !complete; turns++ {
		var err error
		if complete, err = w.Up[turns%2].Archive.CompleteSums(t.Context(), b, 0, func(_, _ int64) {}); err != nil || turns > 3 {
			t.Fatalf("turn %d: %v", turns, err)
		}
	}
	w.WantDiffering(b, w.Measure())
	if turns != 3 || m.Fetched>>20 != 9 {
		t.Errorf("got %d turns that read %d bytes, want 3 and 9 MiB", turns, m.Fetched)
	}
}

func TestRestoreChecksItsBaseAgainstTheStoredDigests(t *testing.T) {
	for wrong := range int64(3) {
		w, _ := modeltest.FilledWorld(t, 1, 2*archive.ChunkBytes, false)
		b := w.NextBase(retention.Keep{})
		w.WantDiffering(b, w.Measure())
		w.Newest()
		a := w.Up[0].Archive
		if check, err := restore.NewDigestCheck(t.Context(), a, b); err != nil || !maps.Equal(check.Want(), w.Measure().Digests) {
			t.Fatalf("the comparison has stored %v, %v", check.Want(), err)
		}
		digests := w.Measure().Digests
		digests[wrong]++
		if err := restore.PutDigests(t.Context(), a, b, digests); err != nil {
			t.Fatal(err)
		}
		mark := ""
		for attempt := range 2 {
			p := w.PlanFrom(b, w.Commit)
			p.Resume(mark)
			if _, err := p.Restore(t.Context(), new(modeltest.ThinVolume), func(int) { mark = p.Mark() }); !errors.Is(err, objstore.ErrCorrupt) {
				t.Errorf("range %d, attempt %d: got %v, want ErrCorrupt", wrong, attempt, err)
			}
		}
	}
}

func TestStandbyIsNotComparedWithAnOutdatedProof(t *testing.T) {
	w, _ := modeltest.FilledWorld(t, 1, archive.BlockBytes, false)
	var proof archive.Proof
	proof.NoteVolume(w.NextBase(retention.Keep{}).BaseName, w.Last(), new(archive.Comparison), time.Now())
	for _, want := range []error{nil, archive.ErrUnproven} {
		if _, err := restore.PlanProven(t.Context(), w.Up[0].Archive, &proof, w.Last()); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
		w.Put(0, archive.BlockBytes)
		w.NextBase(retention.Keep{})
	}
}

func TestStandbyIsNotComparedAlongAnotherHistory(t *testing.T) {
	w, _ := modeltest.FilledWorld(t, 1, archive.BlockBytes, false)
	base := w.NextBase(retention.Keep{}).BaseName
	var proofs [3]archive.Proof
	for i := range proofs {
		w.Put(0, archive.BlockBytes)
		proofs[i].NoteVolume(base, w.Last(), new(archive.Comparison), time.Now())
	}
	w.Send(0, false)
	for _, proof := range proofs {
		for _, want := range []error{nil, restore.ErrOtherHistory} {
			if _, err := restore.PlanProven(t.Context(), w.Up[0].Archive, &proof, w.Last()); !errors.Is(err, want) {
				t.Errorf("proof of record %d: got %v, want %v", proof.Number, err, want)
			}
			proof.Sum++ // the source has used the number again
		}
	}
}

func TestComparisonReadsUnderOnePercent(t *testing.T) {
	s := &storetest.MeteredStore{MemoryStore: storetest.NewMemoryStore()}
	w := modeltest.NewWorld(t, 1, nil, s)
	w.Busy = 0
	w.Put(0, 2*archive.ChunkBytes)
	b := w.NextBase(retention.Keep{})
	w.Scatter(500, 2*archive.ChunkBytes)
	w.Send(0, false)
	s.Downloaded.Store(0)
	w.WantDiffering(b, w.Measure())
	if read := s.Downloaded.Load(); read > 2*archive.ChunkBytes/100 {
		t.Errorf("read %d bytes", read)
	}
}

func TestOnlyASlowComparisonStoresAPin(t *testing.T) {
	w, m := modeltest.FilledWorld(t, 1, archive.BlockBytes, false)
	b := w.NextBase(retention.Keep{})
	p := w.PlanFrom(b, w.Commit)
	synctest.Test(t, func(t *testing.T) {
		wantPinsLater := func(want int) {
			t.Helper()
			time.Sleep(restore.SlowAfter * 2 / 3)
			if pins, err := objstore.ListObjects(t.Context(), m, p.Archive.Dir(objstore.PinsDir)); err != nil || len(pins) != want {
				t.Errorf("got the pins %v, %v, want %d", pins, err, want)
			}
		}
		release := p.PinIfSlow(t.Context(), archive.Pinner{})
		wantPinsLater(0)
		wantPinsLater(1)
		release()
		wantPinsLater(0)
	})
}
