package archive

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/journal/record"
)

func testCache() *ViewCache { return NewViewCache(32<<20, 1<<30) }

func openView(t *testing.T, p *Plan) *View {
	t.Helper()
	v, err := p.Open(t.Context(), testCache())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(v.Close)
	return v
}

// checkViews opens number n by its number and by its time, and compares it with its restored moment and content.
func (w *world) checkViews(n record.Seq, at TimedPos, want []byte) {
	ctx, a, then := w.t.Context(), w.up[0].Archive, time.Unix(0, at.Time)
	byTime := n%2 == 0
	plan := func(a *Archive) (*Plan, error) {
		if byTime {
			return a.PlanAt(ctx, then, time.Now())
		}
		return a.Plan(ctx, through(n))
	}
	near := a.Near(n, time.Time{})
	if byTime {
		near = a.Near(0, then)
	}
	p, err := plan(near)
	if err != nil || !p.IsSure() || !p.Reaches(n) {
		w.t.Logf("number %d needs all listings: %v", n, err)
		if p, err = plan(a); err != nil {
			w.t.Fatalf("plan of number %d, by time %v: %v", n, byTime, err)
		}
	}
	v := openView(w.t, p)
	if last, err := p.Last(ctx); err != nil || last != at || v.At() != at || v.Size() != int64(len(want)) {
		w.t.Fatalf("planned %v (%v) and opened %v with %d bytes, want %v with %d", last, err, v.At(), v.Size(), at, len(want))
	}
	wantContent(w.t, v, want, rand.New(rand.NewPCG(uint64(n), 1)))
}

// wantContent reads all of a view in random pieces, and checks that its holes are zeroes.
func wantContent(t *testing.T, v *View, want []byte, r *rand.Rand) {
	t.Helper()
	buf := make([]byte, 1<<20)
	for off := int64(0); off < v.Size(); {
		p := buf[:min(1+r.Int64N(1<<(1+r.IntN(20))), v.Size()-off)]
		if err := v.ReadAt(t.Context(), p, off); err != nil || !bytes.Equal(p, want[off:][:len(p)]) {
			t.Fatalf("number %d: %d bytes at %d are wrong: %v", v.At().Seq, len(p), off, err)
		}
		off += int64(len(p))
	}
	for off := int64(0); off < v.Size(); {
		data, end, err := v.Data(t.Context(), record.Extent{Lo: off, Hi: v.Size()}, 1+r.IntN(9))
		if err != nil {
			t.Fatal(err)
		}
		for _, x := range append(data, record.Extent{Lo: end, Hi: end}) {
			if x.Lo < off || !record.IsZero(want[off:x.Lo]) {
				t.Fatalf("number %d: the bytes from %d to %d count as a hole", v.At().Seq, off, x.Lo)
			}
			off = x.Hi
		}
	}
}

// metered is a Store that counts what a reader downloads.
type metered struct {
	Store
	bytes, requests, listed atomic.Int64
}

// listedBytes is the length of one entry in a listing of Amazon's, for a name as long as that of a part.
const listedBytes = 400

func (m *metered) count(b []byte, err error) ([]byte, error) {
	m.requests.Add(1)
	m.bytes.Add(int64(len(b)))
	return b, err
}

func (m *metered) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	return m.count(m.Store.Get(ctx, name, bytesMax))
}

func (m *metered) GetRange(ctx context.Context, name string, off int64, n int) ([]byte, error) {
	return m.count(m.Store.GetRange(ctx, name, off, n))
}

func (m *metered) List(ctx context.Context, dir, after string, visit func(Object) error) error {
	m.requests.Add(1)
	return m.Store.List(ctx, dir, after, func(o Object) error {
		m.listed.Add(1)
		m.bytes.Add(listedBytes)
		return visit(o)
	})
}

// synthetic builds an archive part by part, without a volume.
type synthetic struct {
	t       *testing.T
	a       *Archive
	memory  *memoryStore
	size    int64
	end     TimedPos
	indexer indexer
}

var syntheticEpoch = record.Epoch{Counter: 1, Server: record.MustServerID("a")}

func newSynthetic(t *testing.T, key Key, size int64) *synthetic {
	s := &synthetic{t: t, memory: newMemoryStore(), size: size, end: TimedPos{record.Pos{Seq: 1, Sum: 1}, 1e18}}
	s.a = &Archive{Store: s.memory, Key: key, Volume: volumeID}
	return s
}

func (s *synthetic) seal(recs []*record.Record) {
	at := s.end
	for _, r := range recs {
		r.Volume, r.Origin = volumeID, syntheticEpoch.Server
		r.Seal(syntheticEpoch, at.Pos, at.Time+int64(time.Millisecond))
		at = TimedPos{r.Pos(), r.Time}
	}
}

// segment stores records as the sender does in one round.
func (s *synthetic) segment(recs ...*record.Record) LogSegment {
	s.seal(recs)
	p, err := s.a.PutRecords(s.t.Context(), s.end.Pos, recs)
	if err != nil {
		s.t.Fatal(err)
	}
	s.end = TimedPos{p.To, p.Time}
	s.indexer.add(p, recs)
	s.indexer.storeAfter(s.t.Context(), s.a, indexAfterBytes)
	return p
}

// hollowSegment stores the name and the summary of a part, but no records.
func (s *synthetic) hollowSegment(like summary, records int, bytes int64) {
	p := LogSegment{From: s.end.Pos, To: record.Pos{Seq: s.end.Seq + record.Seq(records), Sum: 1}, Time: s.end.Time + int64(10*time.Second)}
	s.memory.list[s.a.segmentName(p)] = nil
	s.end = TimedPos{p.To, p.Time}
	if like != nil {
		s.indexer.addSummary(p, like, bytes)
		s.indexer.storeAfter(s.t.Context(), s.a, indexAfterBytes)
	}
}

// base stores a base that is all zeroes.
func (s *synthetic) base() {
	b := &Base{BaseName: BaseName{At: s.end.Pos, From: s.end.Pos, Time: s.end.Time}, Version: 1, Name: "vol0", Size: s.size, Consistent: true}
	if err := s.a.PutBase(s.t.Context(), b); err != nil {
		s.t.Fatal(err)
	}
}

func (s *synthetic) manifest() {
	object, err := s.a.sealManifest(&Manifest{Name: "vol0", Size: s.size, Timelines: []Timeline{{From: TimedPos{record.Pos{Seq: 1, Sum: 1}, 1e18}, To: s.end}},
		Epochs: []Epoch{{syntheticEpoch, 1, 1}}})
	if err != nil {
		s.t.Fatal(err)
	}
	s.memory.list[s.a.manifestName()] = object
}

func (s *synthetic) names(dir string) []string {
	return s.memory.names(s.a.dir(dir))
}

func newest(t *testing.T, a *Archive) *Plan {
	t.Helper()
	p, err := a.Near(0, time.Time{}).Plan(t.Context(), func(record.Seq, int64) bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func noise(r *rand.ChaCha8, n int) []byte {
	b := make([]byte, n)
	_, _ = r.Read(b) // it never fails
	return b
}

// The volume has 1 TiB, and the day before the moment had 10 GiB of random writes of 4 KiB, in a part every ten seconds.
// The reads are the worst for the group descriptors of an ext4: 128 adjacent blocks, each last written in another page.
// The base is empty, so the test leaves it half of the 100 MiB that the first file may cost.
func TestViewOfABusyDayDownloadsLittle(t *testing.T) {
	const size, segments, perSegment, otherSegments = 1 << 40, 8640, 304, 3000
	source := rand.NewChaCha8([32]byte{})
	r, block := rand.New(source), noise(source, 4096)
	s := newSynthetic(t, bytes.Repeat([]byte{7}, KeyBytes), size)
	scattered := func() (recs []*record.Record) {
		for range perSegment {
			recs = append(recs, record.NewWrite(1<<20+r.Int64N(size/4096-256)*4096, bytes.Clone(block)))
		}
		return recs
	}
	model := scattered()
	s.seal(model)
	like, want := summarize(model), noise(source, 128*4096)
	s.base()
	for range otherSegments {
		s.hollowSegment(nil, 1, 0)
	}
	s.base()
	for range segments - 16 {
		s.hollowSegment(like, perSegment, perSegment*(4096+record.HeaderSize))
	}
	for i := range 16 {
		recs := scattered()
		for j := range 8 {
			off := (i*8 + j) * 4096
			recs[j*16] = record.NewWrite(int64(off), bytes.Clone(want[off:][:4096]))
		}
		s.segment(recs...)
	}
	moment := s.end
	s.segment(scattered()...)
	s.base()
	indexes := len(s.names(indexDir))
	for range otherSegments {
		s.hollowSegment(nil, 1, 0)
	}
	s.manifest()

	m := &metered{Store: s.memory}
	then := time.Unix(0, moment.Time)
	p, err := (&Archive{Store: m, Key: s.a.Key, Volume: volumeID}).Near(0, then).PlanAt(t.Context(), then, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	v, got := openView(t, p), make([]byte, len(want))
	opened := m.bytes.Load()
	if err := v.ReadAt(t.Context(), got, 0); err != nil || v.At() != moment || !bytes.Equal(got, want) {
		t.Fatalf("read of %v: %v, or other content", v.At(), err)
	}
	t.Logf("%d records, %d indexes; %.1f MiB to open and %.1f MiB to read, in %d requests; the map takes %.1f MiB", moment.Seq-p.Base.From.Seq, indexes,
		float64(opened)/(1<<20), float64(m.bytes.Load()-opened)/(1<<20), m.requests.Load(), float64(v.held)/(1<<20))
	if m.bytes.Load() > 50<<20 || v.held > 64<<20 {
		t.Errorf("%d bytes were downloaded, and %d are in memory; want at most 50 MiB and 64 MiB", m.bytes.Load(), v.held)
	}
	if indexes > segments/10 || m.listed.Load() > segments+segments/10 {
		t.Errorf("%d indexes were stored, and %d objects listed, for a day of %d parts", indexes, m.listed.Load(), segments)
	}
}

func TestSenderStoresAnIndexForManySegmentsAndNoneWhileIdle(t *testing.T) {
	store := newMemoryStore()
	w := newWorld(t, seeds.Next(t), nil, store)
	u, a := w.up[0], w.up[0].Archive
	round := func() {
		if err := u.Refresh(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := u.Send(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	round()
	for range 2*indexAfterSegments + 5 {
		w.add(record.NewZero(0, 512))
		w.commitTo(w.last().Seq)
		round()
		round()
	}
	if got := len(store.names(a.dir(indexDir))); got != 2 {
		t.Fatalf("got %d indexes for %d parts, want 2", got, len(store.names(a.dir(segmentsDir))))
	}
	kept := []BaseName{{From: record.Pos{Seq: indexAfterSegments + 3}}}
	err := a.pruneSegments(t.Context(), kept, func(dir, name string) error { return store.Delete(t.Context(), join(a.dir(dir), name)) })
	if got := len(store.names(a.dir(indexDir))); err != nil || got != 1 {
		t.Errorf("after a pruning: got %d indexes, %v; want the one that still has parts", got, err)
	}
	if _, err := a.RemoveUnneeded(t.Context(), "vol0", "a", Keep{}, false); err != nil || len(store.names(a.dir(indexDir))) != 0 {
		t.Errorf("after a removal: got the indexes %v, %v", store.names(a.dir(indexDir)), err)
	}
}

// indexedVolume archives three parts with an index. The second has a resize and a trim that is longer than a region.
func indexedVolume(t *testing.T, key Key, writeBytes int) (s *synthetic, size int64, want map[int64][]byte) {
	source, size := rand.NewChaCha8([32]byte{1}), int64(4*regionBytes)
	s = newSynthetic(t, key, size/2)
	s.base()
	first, second, third := noise(source, writeBytes), noise(source, writeBytes), noise(source, 3)
	s.segment(record.NewWrite(0, bytes.Clone(first)), record.NewWrite(regionBytes+4096, bytes.Clone(first)))
	s.segment(record.NewResize(size), record.NewTrim(regionBytes, 2*regionBytes+512), record.NewWrite(2*regionBytes-100, bytes.Clone(second)))
	s.segment(record.NewWrite(7, bytes.Clone(third)), record.NewState(record.KindEpoch, []byte("x")))
	s.indexer.storeAfter(t.Context(), s.a, 0)
	s.manifest()
	copy(first[7:], third)
	return s, size, map[int64][]byte{0: first, regionBytes + 4096: make([]byte, writeBytes), 2*regionBytes - 100: second}
}

// readsRight returns the first error of reading want, and fails the test if a read succeeds with other bytes.
func readsRight(t *testing.T, v *View, want map[int64][]byte) (failed error) {
	t.Helper()
	for off, b := range want {
		got := bytes.Repeat([]byte{1}, len(b))
		if err := v.ReadAt(t.Context(), got, off); err != nil {
			failed = err
		} else if !bytes.Equal(got, b) {
			t.Errorf("%d bytes at %d are wrong", len(b), off)
		}
	}
	return failed
}

// Every later version must read the index in testdata/index-v1.txt, or at least the parts.
func TestIndexOfVersion1IsRead(t *testing.T) {
	const file = "testdata/index-v1.txt"
	s, size, want := indexedVolume(t, bytes.Repeat([]byte{7}, KeyBytes), 200)
	if *writeGolden {
		saveFixture(t, file, s.memory)
	}
	s.memory = loadFixture(t, file)
	s.a.Store = s.memory
	p := newest(t, s.a)
	first := s.names(segmentsDir)[0]
	s.a.Store = without{s.memory, first} // it refuses to return the whole part
	p.a.Store = s.a.Store
	v := openView(t, p)
	if err := readsRight(t, v, want); err != nil || v.Size() != size {
		t.Errorf("got %d bytes, %v; want %d", v.Size(), err, size)
	}
	data, end, err := v.Data(t.Context(), record.Extent{Hi: size}, 10)
	if wantData := []record.Extent{{Hi: 200}, {Lo: 2*regionBytes - 100, Hi: 2*regionBytes + 100}}; err != nil || end != size || !slices.Equal(data, wantData) {
		t.Errorf("data: got %v up to %d, %v; want %v", data, end, err, wantData)
	}
}

func TestViewNeverReturnsDamagedBytes(t *testing.T) {
	for _, key := range []Key{nil, bytes.Repeat([]byte{7}, KeyBytes)} {
		s, _, want := indexedVolume(t, key, 40<<10+1)
		plan, segment, index := newest(t, s.a), s.names(segmentsDir)[0], s.names(indexDir)[0]
		intact := s.memory.list[segment]
		flipped := bytes.Clone(intact)
		flipped[frameHeader+record.HeaderSize+1000] ^= 1
		other, content := newSynthetic(t, key, s.size), noise(rand.NewChaCha8([32]byte{2}), len(want[0])) // valid records of the same shape
		foreign := other.a.segmentName(other.segment(record.NewWrite(0, content)))
		for what, object := range map[string][]byte{"flipped": flipped, "truncated": intact[:1000], "swapped": other.memory.list[foreign], "pruned": nil} {
			v := openView(t, plan)
			s.memory.list[segment] = object
			if object == nil {
				delete(s.memory.list, segment)
			}
			if err := readsRight(t, v, want); !IsDamage(err) {
				t.Errorf("a part is %s: got %v, want damage", what, err)
			}
			s.memory.list[segment] = intact
			if err := readsRight(t, v, want); err != nil {
				t.Errorf("a part was %s, and is back: %v", what, err)
			}
		}
		s.memory.list[index][frameHeader+20] ^= 1
		if err := readsRight(t, openView(t, plan), want); err != nil {
			t.Errorf("with a damaged index: %v", err)
		}
		if c, err := s.a.Verify(t.Context(), true, func(int, int) {}); err != nil || len(c.Damage) != 1 || !strings.Contains(c.Damage[0], index) {
			t.Errorf("verify of a damaged index: %+v, %v", c, err)
		}
	}
}

func TestMalformedIndexIsRefusedOrStaysInBounds(t *testing.T) {
	s, _, _ := indexedVolume(t, nil, 200)
	object := s.memory.list[s.names(indexDir)[0]]
	content, refused := object[frameHeader:len(object)-32], 0
	for i := range content {
		for _, b := range [][]byte{content[:i], slices.Concat(content[:i], []byte{0xff}, content[i+1:]), slices.Concat(content[:i], []byte{0}, content[i+1:])} {
			summaries, err := decodeIndex(b)
			if err != nil {
				refused++
				continue
			}
			for p, sum := range summaries {
				_ = sum.walk(p, func(u update) {
					if u.Lo < 0 || u.Hi < u.Lo || u.Hi > record.MaxSize {
						t.Errorf("byte %d: got the range %v", i, u.Extent)
					}
				}, func(page) {})
			}
		}
	}
	if refused < len(content) {
		t.Errorf("%d changes of %d bytes were refused, want most truncations at least", refused, len(content))
	}
}

func TestViewsShareBoundedMemory(t *testing.T) {
	s, _, _ := indexedVolume(t, nil, 200)
	plan := newest(t, s.a)
	cache := NewViewCache(0, openView(t, plan).held*3/2)
	first, err := plan.Open(t.Context(), cache)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := plan.Open(t.Context(), cache); !errors.Is(err, ErrTooLarge) {
		t.Errorf("a second view: got %v, want ErrTooLarge", err)
	}
	first.Close()
	if _, err := plan.Open(t.Context(), cache); err != nil {
		t.Errorf("after the first was closed: %v", err)
	}
}

func TestCacheBoundsAndSharesDownloads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &View{cache: NewViewCache(10<<10, 0)}
		var running atomic.Int32
		var readers sync.WaitGroup
		proceed := make(chan struct{})
		read := func(ctx context.Context, key int) {
			got, err := fetch(ctx, v, key, 1<<10, func(ctx context.Context) (int, error) {
				running.Add(1)
				defer running.Add(-1)
				select {
				case <-proceed:
				case <-ctx.Done():
				}
				return key, ctx.Err()
			})
			if ctx.Err() == nil && (err != nil || got != key) {
				t.Errorf("got %d, %v; want %d", got, err, key)
			}
		}
		impatient, giveUp := context.WithCancel(t.Context())
		readers.Go(func() { read(impatient, 0) })
		synctest.Wait()
		for range 5 {
			readers.Go(func() { read(t.Context(), 0) })
		}
		synctest.Wait()
		if running.Load() != 1 {
			t.Errorf("six readers of one page: got %d downloads, want 1", running.Load())
		}
		giveUp() // another reader takes the download over
		for key := range 100 {
			readers.Go(func() { read(t.Context(), key) })
		}
		synctest.Wait()
		if running.Load() != downloadsMax {
			t.Errorf("got %d downloads at once, want %d", running.Load(), downloadsMax)
		}
		close(proceed)
		readers.Wait()
		if len(v.cache.items) != 10 {
			t.Errorf("the cache has %d items, want 10", len(v.cache.items))
		}
	})
}
