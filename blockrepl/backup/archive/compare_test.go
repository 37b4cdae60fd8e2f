package archive

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

func (w *world) measure() *Measurement {
	list := sums.Append(nil, 0, w.image)
	t := sums.NewTally()
	t.Count(0, list)
	return &Measurement{Seq: w.commit, Digests: t.Digests, SumOf: func(block int64) sums.Sum { return list[block] }}
}

func (w *world) planFrom(b *Base, seq record.Seq) *Plan {
	w.t.Helper()
	w.send(0, false)
	u := w.up[0]
	u.StoreSums(w.t.Context(), u.Archive, b.BaseName)
	p, err := u.Archive.PlanFrom(w.t.Context(), b.BaseName, w.recs[seq-1].Pos())
	if err != nil {
		w.t.Fatal(err)
	}
	return p
}

func (w *world) wantDiffering(b *Base, m *Measurement, want ...int64) {
	w.t.Helper()
	c, err := w.planFrom(b, m.Seq).Compare(w.t.Context(), m, true)
	if err != nil || !slices.Equal(c.Differing, want) {
		w.t.Fatalf("at number %d: got %+v, %v, want differences in %v", m.Seq, c, err, want)
	}
}

func (m *memoryStore) dropSums() {
	maps.DeleteFunc(m.list, func(name string, _ []byte) bool { return strings.Contains(name, "/sums/") })
}

// The world writes single sectors, trims and grows, also while a base is copied.
func TestComparisonOfABusyVolumeRaisesNoFalseAlarm(t *testing.T) {
	for seed := range uint64(short(12, 4)) {
		t.Log("seed", seed)
		m := newMemoryStore()
		w := newWorld(t, seed, []Key{nil, make(Key, KeyBytes)}[seed%2], m)
		for day := range 4 {
			w.version1 = day == 0 && seed%4 > 1
			w.writes(15)
			b := w.nextBase(Keep{})
			w.lead()
			w.writes(15)
			measured := w.measure()
			if day == 1 { // clients have overwritten every block since
				measured.SumOf = func(int64) sums.Sum { return 77 }
			}
			if day == 2 {
				m.dropSums()
			}
			w.writes(5)
			w.wantDiffering(b, measured)
			w.newest()
		}
	}
}

func TestComparisonFindsAnyBlockThatChangedWithoutARecord(t *testing.T) {
	w, _ := filledWorld(t, 1, ChunkBytes+1<<20, false)
	w.put(blockBytes, blockBytes)
	b := w.nextBase(Keep{})
	w.put(2*blockBytes, blockBytes+512)
	w.add(record.NewTrim(8*blockBytes, blockBytes))
	w.writes(0)
	for where, off := range map[string]int64{"the first layer": ChunkBytes, "the second layer": blockBytes, "a record": 2 * blockBytes,
		"the rest of a partly written block": 4*blockBytes - 1, "a trim": 8 * blockBytes, "a hole": 2*ChunkBytes - 1, "the short last block": imageSize - 1} {
		t.Log(where)
		w.image[off] ^= 1
		w.wantDiffering(b, w.measure(), off/ChunkBytes)
		w.image[off] ^= 1
	}
	clear(w.image[:blockBytes])
	m := w.measure()
	w.wantDiffering(b, m, 0)
	m.Unknown = []int64{0}
	w.wantDiffering(b, m)
}

func TestBlockThatTheRecordOfChangesOmitsIsFoundAndMended(t *testing.T) {
	for name, omitted := range map[string]*record.Record{"a write": record.NewWrite(ChunkBytes, bytes.Repeat([]byte{1}, blockBytes)), "a hole": record.NewTrim(ChunkBytes, blockBytes)} {
		t.Run(name, func(t *testing.T) {
			w, _ := filledWorld(t, 1, 2*ChunkBytes, false)
			w.add(omitted)
			w.put(0, blockBytes)
			w.up[0].ChangesSince = func(e record.Epoch, seq record.Seq) Changes { return w.changesSince(e, max(seq, omitted.Seq)) }
			wrong := w.nextBase(Keep{})
			w.wantDiffering(wrong, w.measure(), 1)
			w.read = 0
			c, err := w.up[0].BeginCopy(t.Context(), nil)
			if err == nil {
				err = c.Run(t.Context(), w, CopyOptions{Mending: &Mending{Base: wrong.BaseName, Ranges: []int64{1}}}, func() (record.Seq, error) { return w.commit, nil })
			}
			if err != nil {
				t.Fatal(err)
			}
			mended, _, err := c.Finish(t.Context(), Keep{})
			if err != nil || mended.BaseName == wrong.BaseName || w.read > ChunkBytes {
				t.Fatalf("got the base %v after reading %d bytes, %v; want a new name, and one range read", mended, w.read, err)
			}
			w.wantDiffering(mended, w.measure())
			w.newest()
		})
	}
}

func TestBaseWithoutChecksumsIsDownloadedOnceAndInTurns(t *testing.T) {
	w, m := filledWorld(t, 1, 2*ChunkBytes, false)
	w.put(0, 1<<20)
	b := w.nextBase(Keep{})
	m.dropSums()
	m.fetched = 0
	turns := 0
	for complete := false; !complete; turns++ {
		var err error
		if complete, err = w.up[turns%2].Archive.CompleteSums(t.Context(), b, 0, func(_, _ int64) {}); err != nil || turns > 3 {
			t.Fatalf("turn %d: %v", turns, err)
		}
	}
	w.wantDiffering(b, w.measure())
	if turns != 3 || m.fetched>>20 != 9 {
		t.Errorf("got %d turns that read %d bytes, want 3 and 9 MiB", turns, m.fetched)
	}
}

func TestRestoreChecksItsBaseAgainstTheStoredDigests(t *testing.T) {
	for wrong := range int64(3) {
		w, _ := filledWorld(t, 1, 2*ChunkBytes, false)
		b := w.nextBase(Keep{})
		w.wantDiffering(b, w.measure())
		w.newest()
		a := w.up[0].Archive
		if check, err := a.newDigestCheck(t.Context(), b); err != nil || !maps.Equal(check.want, w.measure().Digests) {
			t.Fatalf("the comparison has stored %v, %v", check.want, err)
		}
		digests := w.measure().Digests
		digests[wrong]++
		if err := a.putDigests(t.Context(), b, digests); err != nil {
			t.Fatal(err)
		}
		mark := ""
		for attempt := range 2 {
			p := w.planFrom(b, w.commit)
			p.Resume(mark)
			if _, err := p.Restore(t.Context(), new(thinVolume), func(int) { mark = p.Mark() }); !errors.Is(err, ErrCorrupt) {
				t.Errorf("range %d, attempt %d: got %v, want ErrCorrupt", wrong, attempt, err)
			}
		}
	}
}

func TestPruningDeletesOnlyTheChecksumsThatNoBaseNeeds(t *testing.T) {
	w, m := filledWorld(t, 1, 1<<20, false)
	var counts []int
	for range 8 {
		for name, at := range m.time {
			m.time[name] = at.Add(-sumsSettle)
		}
		w.put(0, 1<<20)
		b := w.nextBase(Keep{Age: 1})
		w.put(0, blockBytes)
		m.fetched = 0
		w.wantDiffering(b, w.measure())
		list, err := listObjects(t.Context(), m, w.up[0].Archive.dir(sumsDir))
		if counts = append(counts, len(list)); err != nil || m.fetched >= 1<<20 {
			t.Fatalf("the comparison has read %d bytes, %v", m.fetched, err)
		}
	}
	if counts[7] > counts[3] {
		t.Errorf("the objects with checksums keep growing: %v", counts)
	}
}

func TestStandbyIsNotComparedWithAnOutdatedProof(t *testing.T) {
	w, _ := filledWorld(t, 1, blockBytes, false)
	var proof Proof
	proof.NoteVolume(w.nextBase(Keep{}).BaseName, w.last(), new(Comparison), time.Now())
	for _, want := range []error{nil, ErrUnproven} {
		if _, err := w.up[0].Archive.PlanProven(t.Context(), &proof, w.last()); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
		w.put(0, blockBytes)
		w.nextBase(Keep{})
	}
}

func TestProofForgetsNoWrongMoment(t *testing.T) {
	var p Proof
	note := func(base, seq record.Seq, differing ...int64) {
		p.NoteVolume(BaseName{At: record.Pos{Seq: base}}, record.Pos{Seq: seq}, &Comparison{Differing: differing}, time.Unix(int64(seq), 0))
	}
	note(10, 12)
	note(10, 20, 0)
	if note(10, 21); !p.Differs() {
		t.Error("the difference has ended without a new base")
	}
	note(25, 27)
	for seq, want := range map[record.Seq]bool{12: false, 13: true, 24: true, 25: false} {
		if got := Doubt(p.Differences, seq, seq) != nil; got != want {
			t.Errorf("number %d is in doubt: %v, want %v", seq, got, want)
		}
	}
	for seq := record.Seq(30); seq < 500; seq += 10 {
		note(seq, seq, 0)
		note(seq+5, seq+5)
	}
	if len(p.Differences) != differencesMax || Doubt(p.Differences, 10, 13) == nil || slices.ContainsFunc(p.Differences, client.Difference.IsOpen) {
		t.Errorf("got %v", p.Differences)
	}
}

// Archives hold these bytes and digests, so a change would make every backup differ from its volume.
func TestChecksumsOfVersion1KeepTheirMeaning(t *testing.T) {
	const golden, digest = "07800480b80120c96171d94846ef08008140", 0x3c3071d7da62d9b4
	list := sumList(nil).with(7, record.Extent{Lo: 512, Hi: 3 * blockBytes}, bytes.Repeat([]byte{1}, 3*blockBytes)).with(8, record.Extent{Hi: blockBytes}, nil)
	extents, err := list.decode()
	tally := sums.NewTally()
	for _, x := range extents {
		x.countInto(tally)
	}
	if got := hex.EncodeToString(list); got != golden || tally.Digests.Total() != digest || err != nil {
		t.Errorf("got %s with the digest %#x, %v", got, tally.Digests.Total(), err)
	}
	if _, err := list[:9].decode(); err == nil {
		t.Error("a truncated list was accepted")
	}
}

// tollStore counts all that is read.
type tollStore struct {
	meteredStore
	requests int
}

func (s *tollStore) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	b, err := s.memoryStore.Get(ctx, name, bytesMax)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fetched += int64(len(b))
	s.requests++
	return b, err
}

func TestComparisonReadsUnderOnePercent(t *testing.T) {
	s := &tollStore{meteredStore: meteredStore{memoryStore: newMemoryStore()}}
	w := newWorld(t, 1, nil, s)
	w.busy = 0
	w.put(0, 2*ChunkBytes)
	b := w.nextBase(Keep{})
	w.scatter(500, 2*ChunkBytes)
	w.send(0, false)
	s.fetched = 0
	w.wantDiffering(b, w.measure())
	if s.fetched > 2*ChunkBytes/100 {
		t.Errorf("read %d bytes", s.fetched)
	}
}

func TestOnlyASlowComparisonStoresAPin(t *testing.T) {
	w, m := filledWorld(t, 1, blockBytes, false)
	b := w.nextBase(Keep{})
	p := w.planFrom(b, w.commit)
	synctest.Test(t, func(t *testing.T) {
		wantPinsLater := func(want int) {
			t.Helper()
			time.Sleep(slowAfter * 2 / 3)
			if pins, err := listObjects(t.Context(), m, p.a.dir(pinsDir)); err != nil || len(pins) != want {
				t.Errorf("got the pins %v, %v, want %d", pins, err, want)
			}
		}
		release := p.PinIfSlow(t.Context(), Pinner{})
		wantPinsLater(0)
		wantPinsLater(1)
		release()
		wantPinsLater(0)
	})
}

// bulkyStore lists every object as large, reads log segments slowly, and fails the test if reading overflows.
type bulkyStore struct {
	Store
	t       *testing.T
	reading chan struct{}
}

func (s bulkyStore) List(ctx context.Context, dir, after string, visit func(Object) error) error {
	return s.Store.List(ctx, dir, after, func(o Object) error {
		o.Bytes = largeSegmentBytes
		return visit(o)
	})
}

func (s bulkyStore) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if strings.Contains(name, "/"+segmentsDir+"/") {
		select {
		case s.reading <- struct{}{}:
			time.Sleep(time.Second)
			<-s.reading
		default:
			s.t.Errorf("%s is read beside %d other segments", name, cap(s.reading))
		}
	}
	return s.Store.Get(ctx, name, bytesMax)
}

func TestComparisonsAndViewsHoldFewLargeSegments(t *testing.T) {
	w, m := filledWorld(t, 1, blockBytes, false)
	b := w.nextBase(Keep{})
	for range 100 {
		w.put(0, blockBytes)
		w.send(0, false)
	}
	p := w.planFrom(b, w.commit)
	m.dropSums()
	maps.DeleteFunc(m.list, func(name string, _ []byte) bool { return strings.HasPrefix(name, p.a.dir(indexDir)) })
	synctest.Test(t, func(t *testing.T) {
		p.a.Store = bulkyStore{m, t, make(chan struct{}, chunksInFlight)}
		if _, err := p.Compare(t.Context(), w.measure(), false); err != nil {
			t.Fatal(err)
		}
		view, err := p.OpenAlone(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		view.Close()
	})
}
