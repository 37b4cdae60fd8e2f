package archive_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// synthetic builds an archive part by part, without a volume.
type synthetic struct {
	t       *testing.T
	a       *archive.Archive
	memory  *storetest.MemoryStore
	size    int64
	end     archive.TimedPos
	indexer archive.Indexer
}

var syntheticEpoch = record.Epoch{Counter: 1, Server: record.MustServerID("a")}

func newSynthetic(t *testing.T, key archive.Key, size int64) *synthetic {
	s := &synthetic{t: t, memory: storetest.NewMemoryStore(), size: size, end: archive.TimedPos{Pos: record.Pos{Seq: 1, Sum: 1}, Time: 1e18}}
	s.a = &archive.Archive{Store: s.memory, Key: key, Volume: modeltest.VolumeID}
	return s
}

func (s *synthetic) seal(recs []*record.Record) {
	at := s.end
	for _, r := range recs {
		r.Volume, r.Origin = modeltest.VolumeID, syntheticEpoch.Server
		r.Seal(syntheticEpoch, at.Pos, at.Time+int64(time.Millisecond))
		at = archive.TimedPos{Pos: r.Pos(), Time: r.Time}
	}
}

// segment stores records as the sender does in one round.
func (s *synthetic) segment(recs ...*record.Record) archive.LogSegment {
	s.seal(recs)
	p, err := s.a.PutRecords(s.t.Context(), s.end.Pos, recs)
	if err != nil {
		s.t.Fatal(err)
	}
	s.end = archive.TimedPos{Pos: p.To, Time: p.Time}
	s.indexer.Add(p, recs)
	s.indexer.StoreAfter(s.t.Context(), s.a, archive.IndexAfterBytes)
	return p
}

// hollowSegment stores the name and the summary of a part, but no records.
func (s *synthetic) hollowSegment(like archive.Summary, records int, bytes int64) {
	p := archive.LogSegment{From: s.end.Pos, To: record.Pos{Seq: s.end.Seq + record.Seq(records), Sum: 1}, Time: s.end.Time + int64(10*time.Second)}
	s.memory.Objects[s.a.SegmentName(p)] = nil
	s.end = archive.TimedPos{Pos: p.To, Time: p.Time}
	if like != nil {
		s.indexer.AddSummary(p, like, bytes)
		s.indexer.StoreAfter(s.t.Context(), s.a, archive.IndexAfterBytes)
	}
}

// base stores a base that is all zeroes.
func (s *synthetic) base() {
	b := &archive.Base{BaseName: archive.BaseName{At: s.end.Pos, From: s.end.Pos, Time: s.end.Time}, Version: 1, Name: "vol0", Size: s.size, Consistent: true}
	if err := s.a.PutBase(s.t.Context(), b); err != nil {
		s.t.Fatal(err)
	}
}

func (s *synthetic) manifest() {
	object, err := s.a.SealManifest(&archive.Manifest{Name: "vol0", Size: s.size, Timelines: []archive.Timeline{{From: archive.TimedPos{Pos: record.Pos{Seq: 1, Sum: 1}, Time: 1e18}, To: s.end}},
		Epochs: []archive.Epoch{{Epoch: syntheticEpoch, First: 1, Sum: 1}}})
	if err != nil {
		s.t.Fatal(err)
	}
	s.memory.Objects[s.a.ManifestName()] = object
}

func (s *synthetic) names(dir string) []string {
	return s.memory.Names(s.a.Dir(dir))
}

func newest(t *testing.T, a *archive.Archive) *restore.Plan {
	t.Helper()
	p, err := restore.NewPlan(t.Context(), a.Near(0, time.Time{}), func(record.Seq, int64) bool { return true })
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
	s := newSynthetic(t, bytes.Repeat([]byte{7}, archive.KeyBytes), size)
	scattered := func() (recs []*record.Record) {
		for range perSegment {
			recs = append(recs, record.NewWrite(1<<20+r.Int64N(size/4096-256)*4096, bytes.Clone(block)))
		}
		return recs
	}
	model := scattered()
	s.seal(model)
	like, want := archive.Summarize(model), noise(source, 128*4096)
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
	indexes := len(s.names(objstore.IndexDir))
	for range otherSegments {
		s.hollowSegment(nil, 1, 0)
	}
	s.manifest()

	m := &storetest.MeteredStore{MemoryStore: s.memory}
	then := time.Unix(0, moment.Time)
	p, err := restore.PlanAt(t.Context(), (&archive.Archive{Store: m, Key: s.a.Key, Volume: modeltest.VolumeID}).Near(0, then), then, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	v, got := modeltest.OpenView(t, p), make([]byte, len(want))
	opened := m.Downloaded.Load()
	if err := v.ReadAt(t.Context(), got, 0); err != nil || v.At() != moment || !bytes.Equal(got, want) {
		t.Fatalf("read of %v: %v, or other content", v.At(), err)
	}
	t.Logf("%d records, %d indexes; %.1f MiB to open and %.1f MiB to read, in %d requests; the map takes %.1f MiB", moment.Seq-p.Base.From.Seq, indexes,
		float64(opened)/(1<<20), float64(m.Downloaded.Load()-opened)/(1<<20), m.Requests.Load(), float64(v.HeldBytes)/(1<<20))
	if m.Downloaded.Load() > 50<<20 || v.HeldBytes > 64<<20 {
		t.Errorf("%d bytes were downloaded, and %d are in memory; want at most 50 MiB and 64 MiB", m.Downloaded.Load(), v.HeldBytes)
	}
	if indexes > segments/10 || m.Listed.Load() > segments+segments/10 {
		t.Errorf("%d indexes were stored, and %d objects listed, for a day of %d parts", indexes, m.Listed.Load(), segments)
	}
}

// indexedVolume archives three parts with an index. The second has a resize and a trim that is longer than a region.
func indexedVolume(t *testing.T, key archive.Key, writeBytes int) (s *synthetic, size int64, want map[int64][]byte) {
	source, size := rand.NewChaCha8([32]byte{1}), int64(4*archive.RegionBytes)
	s = newSynthetic(t, key, size/2)
	s.base()
	first, second, third := noise(source, writeBytes), noise(source, writeBytes), noise(source, 3)
	s.segment(record.NewWrite(0, bytes.Clone(first)), record.NewWrite(archive.RegionBytes+4096, bytes.Clone(first)))
	s.segment(record.NewResize(size), record.NewTrim(archive.RegionBytes, 2*archive.RegionBytes+512), record.NewWrite(2*archive.RegionBytes-100, bytes.Clone(second)))
	s.segment(record.NewWrite(7, bytes.Clone(third)), record.NewState(record.KindEpoch, []byte("x")))
	s.indexer.StoreAfter(t.Context(), s.a, 0)
	s.manifest()
	copy(first[7:], third)
	return s, size, map[int64][]byte{0: first, archive.RegionBytes + 4096: make([]byte, writeBytes), 2*archive.RegionBytes - 100: second}
}

// readsRight returns the first error of reading want, and fails the test if a read succeeds with other bytes.
func readsRight(t *testing.T, v *restore.View, want map[int64][]byte) (failed error) {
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
	s, size, want := indexedVolume(t, bytes.Repeat([]byte{7}, archive.KeyBytes), 200)
	if *writeGolden {
		saveFixture(t, file, s.memory)
	}
	s.memory = storetest.LoadFixture(t, file)
	s.a.Store = s.memory
	p := newest(t, s.a)
	first := s.names(objstore.SegmentsDir)[0]
	s.a.Store = without{s.memory, first} // it refuses to return the whole part
	p.Archive.Store = s.a.Store
	v := modeltest.OpenView(t, p)
	if err := readsRight(t, v, want); err != nil || v.Size() != size {
		t.Errorf("got %d bytes, %v; want %d", v.Size(), err, size)
	}
	data, end, err := v.Data(t.Context(), record.Extent{Hi: size}, 10)
	if wantData := []record.Extent{{Hi: 200}, {Lo: 2*archive.RegionBytes - 100, Hi: 2*archive.RegionBytes + 100}}; err != nil || end != size || !slices.Equal(data, wantData) {
		t.Errorf("data: got %v up to %d, %v; want %v", data, end, err, wantData)
	}
}

func TestViewNeverReturnsDamagedBytes(t *testing.T) {
	for _, key := range []archive.Key{nil, bytes.Repeat([]byte{7}, archive.KeyBytes)} {
		s, _, want := indexedVolume(t, key, 40<<10+1)
		plan, segment, index := newest(t, s.a), s.names(objstore.SegmentsDir)[0], s.names(objstore.IndexDir)[0]
		intact := s.memory.Objects[segment]
		flipped := bytes.Clone(intact)
		flipped[archive.FrameHeader+record.HeaderSize+1000] ^= 1
		other, content := newSynthetic(t, key, s.size), noise(rand.NewChaCha8([32]byte{2}), len(want[0])) // valid records of the same shape
		foreign := other.a.SegmentName(other.segment(record.NewWrite(0, content)))
		for what, object := range map[string][]byte{"flipped": flipped, "truncated": intact[:1000], "swapped": other.memory.Objects[foreign], "pruned": nil} {
			v := modeltest.OpenView(t, plan)
			s.memory.Objects[segment] = object
			if object == nil {
				delete(s.memory.Objects, segment)
			}
			if err := readsRight(t, v, want); !archive.IsDamage(err) {
				t.Errorf("a part is %s: got %v, want damage", what, err)
			}
			s.memory.Objects[segment] = intact
			if err := readsRight(t, v, want); err != nil {
				t.Errorf("a part was %s, and is back: %v", what, err)
			}
		}
		s.memory.Objects[index][archive.FrameHeader+20] ^= 1
		if err := readsRight(t, modeltest.OpenView(t, plan), want); err != nil {
			t.Errorf("with a damaged index: %v", err)
		}
		if c, err := restore.Verify(t.Context(), s.a, true, func(int, int) {}); err != nil || len(c.Damage) != 1 || !strings.Contains(c.Damage[0], index) {
			t.Errorf("verify of a damaged index: %+v, %v", c, err)
		}
	}
}

func TestMalformedIndexIsRefusedOrStaysInBounds(t *testing.T) {
	s, _, _ := indexedVolume(t, nil, 200)
	object := s.memory.Objects[s.names(objstore.IndexDir)[0]]
	content, refused := object[archive.FrameHeader:len(object)-32], 0
	for i := range content {
		for _, b := range [][]byte{content[:i], slices.Concat(content[:i], []byte{0xff}, content[i+1:]), slices.Concat(content[:i], []byte{0}, content[i+1:])} {
			summaries, err := archive.DecodeIndex(b)
			if err != nil {
				refused++
				continue
			}
			for p, sum := range summaries {
				_ = sum.Walk(p, func(u archive.Update) {
					if u.Lo < 0 || u.Hi < u.Lo || u.Hi > record.MaxSize {
						t.Errorf("byte %d: got the range %v", i, u.Extent)
					}
				}, func(archive.SegmentPage) {})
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
	cache := restore.NewViewCache(0, modeltest.OpenView(t, plan).HeldBytes*3/2)
	first, err := plan.Open(t.Context(), cache)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := plan.Open(t.Context(), cache); !errors.Is(err, restore.ErrTooLarge) {
		t.Errorf("a second view: got %v, want ErrTooLarge", err)
	}
	first.Close()
	if _, err := plan.Open(t.Context(), cache); err != nil {
		t.Errorf("after the first was closed: %v", err)
	}
}
