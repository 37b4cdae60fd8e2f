package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/journal/record"
)

// meteredStore counts the bytes of chunks and bases that are read, and the requests in flight. Each takes delay.
type meteredStore struct {
	*memoryStore
	delay time.Duration

	mu                 sync.Mutex
	fetched            int64
	flying, mostFlying int
}

func (m *meteredStore) request() {
	m.mu.Lock()
	m.flying++
	m.mostFlying = max(m.mostFlying, m.flying)
	m.mu.Unlock()
	time.Sleep(m.delay)
	m.mu.Lock()
	m.flying--
	m.mu.Unlock()
}

func (m *meteredStore) Put(ctx context.Context, name string, b []byte, once bool) error {
	m.request()
	return m.memoryStore.Put(ctx, name, b, once)
}

func (m *meteredStore) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	m.request()
	b, err := m.memoryStore.Get(ctx, name, bytesMax)
	m.mu.Lock()
	defer m.mu.Unlock()
	if strings.Contains(name, "/chunks/") || strings.Contains(name, "/bases/") {
		m.fetched += int64(len(b))
	}
	return b, err
}

func (m *meteredStore) bytes() (n int64) {
	for _, b := range m.list {
		n += int64(len(b))
	}
	return n
}

// filledWorld returns a quiet volume whose first bytes are noise, with its first base.
func filledWorld(t *testing.T, seed uint64, data int64, version1 bool) (*world, *meteredStore) {
	m := &meteredStore{memoryStore: newMemoryStore()}
	w := newWorld(t, seed, nil, m)
	w.busy = 0
	w.version1 = version1
	w.put(0, data)
	w.nextBase(Keep{})
	w.version1 = false
	return w, m
}

func noiseOf(r *rand.Rand, n int64) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(r.Uint32()), byte(r.Uint32()), byte(r.Uint32()), byte(r.Uint32())}).Read(b)
	return b
}

func (w *world) put(off, n int64) {
	w.add(record.NewWrite(off, noiseOf(w.r, n)))
	w.commitTo(w.last().Seq)
}

// scatter writes blocks at random within the first bytes of the volume.
func (w *world) scatter(blocks int, within int64) {
	for range blocks {
		w.put(w.r.Int64N(within/blockBytes)*blockBytes, blockBytes)
	}
}

// nextBase makes a base on a server that has just started.
func (w *world) nextBase(keep Keep) *Base {
	w.t.Helper()
	ctx, old := w.t.Context(), w.up[0]
	w.send(0, true)
	w.up[0].ChangesSince = old.ChangesSince
	w.up[0].LastBreak = old.LastBreak
	c, err := w.up[0].BeginCopy(ctx, nil)
	if err == nil {
		err = c.Run(ctx, w, CopyOptions{Version1: w.version1}, func() (record.Seq, error) { return w.commit, nil })
	}
	if err != nil {
		w.t.Fatal(err)
	}
	w.send(0, false)
	b, _, err := c.Finish(ctx, keep)
	if b == nil || err != nil && !IsDamage(err) { // an older base that has lost its index stops the pruning of chunks
		w.t.Fatal(err)
	}
	return b
}

func TestWeekOfScatteredWritesStoresUnderThreeTimesAsMuch(t *testing.T) {
	for _, how := range []string{"by the record of changes", "by the archive's records", "on a base of 0.4.0", "across gaps"} {
		t.Run(how, func(t *testing.T) {
			w, m := filledWorld(t, 1, 2*ChunkBytes, how == "on a base of 0.4.0")
			if how != "by the archive's records" {
				w.up[0].ChangesSince = w.changesSince
			}
			before, written := m.bytes(), int64(7*20*blockBytes)
			w.read = 0
			for range 7 {
				w.scatter(20, 2*ChunkBytes)
				w.lead()
				if how == "across gaps" {
					w.first = w.commit
				}
				w.nextBase(Keep{})
			}
			if grown := m.bytes() - before; grown > 3*written || w.read > written {
				t.Errorf("for %d bytes of writes, the bases have read %d, and the archive has grown by %d", written, w.read, grown)
			}
			w.newest()
		})
	}
}

func TestRestoreReadsLessThanTwiceTheData(t *testing.T) {
	const data = 1 << 20
	for name, day := range map[string]func(*world, int) (left int64){
		"random writes": func(w *world, _ int) int64 { w.scatter(40, data); return data },
		"a hot spot":    func(w *world, _ int) int64 { w.put(0, data/4); return data },
		"trims": func(w *world, day int) int64 {
			w.add(record.NewTrim(int64(day)*data/16, data/16))
			w.writes(0)
			return data - int64(day+1)*data/16
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, m := filledWorld(t, 2, data, false)
			w.up[0].ChangesSince = w.changesSince
			for i := range 14 {
				left := day(w, i)
				b := w.nextBase(Keep{})
				m.fetched = 0
				got := restored(t, w.up[0].Archive.planBaseOnly(b, TimedPos{}), nil)
				if m.fetched >= 2*left || !bytes.Equal(got, w.image) {
					t.Fatalf("day %d: the restore reads %d bytes for %d of data; right content: %v", i, m.fetched, left, bytes.Equal(got, w.image))
				}
			}
		})
	}
}

func TestMergesStoreEachBlockAboutOnceMore(t *testing.T) {
	for name, bytesOn := range map[string]func(day int) int64{
		"equal days":            func(int) int64 { return 1 << 20 },
		"quiet after busy days": func(day int) int64 { return 1 << 20 >> min(day/31*10, 10) },
	} {
		layers, written, merged := []layer{{Cost: 1 << 40}}, int64(0), int64(0)
		for day := range 500 {
			next := layer{Cost: bytesOn(day)}
			written += next.Cost
			keep := layersToKeep(layers, next.Cost)
			for _, l := range layers[keep:] {
				next.Cost += l.Cost
				merged += l.Cost
			}
			if layers = append(layers[:keep], next); len(layers) > layersMax {
				t.Fatalf("%s: %d layers", name, len(layers))
			}
		}
		if merged > written*3/2 {
			t.Errorf("%s: %d bytes are merged for %d written", name, merged, written)
		}
	}
}

// thinVolume has equal runs of data, far apart. It is a Source, and a Sink that only counts.
type thinVolume struct {
	size, runs, runBytes int64
	read, written, calls int64
}

func (v *thinVolume) Size() int64 { return v.size }

func (v *thinVolume) Data(_ context.Context, x record.Extent) iter.Seq2[record.Extent, error] {
	v.calls++
	return func(yield func(record.Extent, error) bool) {
		for off := int64(0); off < x.Hi; off += v.size / v.runs {
			if off >= x.Lo && !yield(record.Extent{Lo: off, Hi: off + v.runBytes}, nil) {
				return
			}
		}
	}
}

func (v *thinVolume) ReadRanges(_ context.Context, ranges []Range) error {
	for _, r := range ranges {
		copy(r.Into, bytes.Repeat(fmt.Appendf(nil, "%16x", r.Off), len(r.Into)/16))
		v.read += int64(len(r.Into))
	}
	return nil
}

func (v *thinVolume) Write(p []byte, _ int64) error { v.written += int64(len(p)); return nil }
func (v *thinVolume) Zero(int64, int64) error       { v.calls++; return nil }
func (v *thinVolume) Resize(int64) error            { return nil }

func TestBaseAndRestoreSkipHoles(t *testing.T) {
	m, v := newMemoryStore(), &thinVolume{size: 1 << 50, runs: 256, runBytes: blockBytes}
	a, steps := &Archive{Store: m, Volume: volumeID}, 0
	b, err := a.CopyChunks(t.Context(), v, CopyOptions{})
	if err == nil {
		_, err = a.planBaseOnly(b, TimedPos{}).Restore(t.Context(), v, func(int) { steps++ })
	}
	if data := v.runs * v.runBytes; err != nil || v.read != data || v.written != data || b.Bytes() != data || v.calls != 1 || steps != 1 || len(m.list) != 5 {
		t.Errorf("got %+v, %d steps, %d objects, %v", v, steps, len(m.list), err)
	}
}

func TestSlowStoreGetsMoreRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &meteredStore{memoryStore: newMemoryStore(), delay: 100 * time.Millisecond}
		a, v := &Archive{Store: m, Volume: volumeID}, &thinVolume{size: 1 << 40, runs: 128, runBytes: packBytes}
		b, err := a.CopyChunks(t.Context(), v, CopyOptions{})
		if err != nil || m.mostFlying != inFlightMax {
			t.Fatalf("%d uploads at a time, %v", m.mostFlying, err)
		}
		m.mostFlying = 0
		if _, err := a.planBaseOnly(b, TimedPos{}).Restore(t.Context(), v, func(int) {}); err != nil || m.mostFlying != inFlightMax {
			t.Errorf("%d downloads at a time, %v", m.mostFlying, err)
		}
	})
}

func TestFullNetworkGetsNoMoreRequests(t *testing.T) {
	var w window
	for range 1000 {
		w.note(time.Duration(w.size())*time.Second, true)
		if w.size() < chunksInFlight || w.size() > 2*chunksInFlight {
			t.Fatalf("%d requests in flight", w.size())
		}
	}
}

// Each kind of object of a layer in the middle is lost or damaged.
func TestDamageInTheMiddleOfTheLayersIsFoundAndHealed(t *testing.T) {
	for i := range 8 {
		w, m := filledWorld(t, 3, 1<<20, false)
		ctx, a := t.Context(), w.up[0].Archive
		var b *Base
		for range 2 {
			w.scatter(5, 1<<20)
			b = w.nextBase(Keep{})
		}
		sums, err := a.objectsOf(ctx, b.Layers[1])
		if err != nil || len(sums) != 4 {
			t.Fatalf("%d objects, %v", len(sums), err)
		}
		sum, lost := sums[i/2], i%2 == 0
		if m.list[a.chunkName(sum)][frameHeader] ^= 1; lost {
			delete(m.list, a.chunkName(sum))
		}
		if c, err := a.Verify(ctx, !lost, func(int, int) {}); err != nil || len(c.Damage) == 0 || !strings.Contains(c.Damage[0], sum.String()) {
			t.Errorf("case %d: verify: %+v, %v", i, c, err)
		}
		if err := a.Audit(ctx, b.BaseName, w.up[0].manifest.End(), new(Watch)); !IsDamage(err) {
			t.Errorf("case %d: audit: %v", i, err)
		}
		w.newest()
		w.scatter(1, 1<<20)
		b = w.nextBase(Keep{})
		if err := a.Audit(ctx, b.BaseName, w.up[0].manifest.End(), new(Watch)); err != nil || !bytes.Equal(restored(t, a.planBaseOnly(b, TimedPos{}), nil), w.image) {
			t.Errorf("case %d: the next base has another content, or %v", i, err)
		}
	}
}

func TestBaseResumesOnALayerWithADeparture(t *testing.T) {
	below := func() []layer { return []layer{{Directory: Sum{1}, Departure: &Departure{Number: 5}}} } // as read from two objects
	k := &chunker{plan: copyPlan{below: below()}, o: CopyOptions{partial: &partial{finishedRanges: []*finishedRange{{Below: below(), end: 3}}}}}
	if err := k.resume(t.Context()); err != nil || k.done != 3*blockBytes {
		t.Errorf("the base resumes at byte %d, %v", k.done, err)
	}
}

// frozen is the content of a snapshot or a standby.
type frozen struct{ memory }

func (f *frozen) Size() int64 { return int64(len(f.b)) }

func (f *frozen) Data(_ context.Context, x record.Extent) iter.Seq2[record.Extent, error] {
	return dataIn(f.b, x)
}

func (f *frozen) Read(_ context.Context, p []byte, off int64) (bool, error) {
	copy(p, f.b[off:])
	return false, nil
}

func (f *frozen) ReadRanges(_ context.Context, ranges []Range) error {
	for _, r := range ranges {
		copy(r.Into, f.b[r.Off:])
	}
	return nil
}

// storeSnapshot stores the base of a snapshot at a number, and checks its content.
func (w *world) storeSnapshot(number record.Seq, earlier *Snapshot) Snapshot {
	w.t.Helper()
	a, content := w.up[0].Archive, &frozen{memory{w.at(number)}}
	c := SnapshotCopy{Snapshot: Snapshot{Name: "s", Number: number, Time: time.Unix(0, w.clock), Size: content.Size()}, Server: "a",
		Source: content, History: w.up[0].History(), Afterwards: w.changesSince(record.Epoch{}, number), Earlier: earlier}
	if earlier != nil {
		c.SinceEarlier = w.changesSince(record.Epoch{}, earlier.Number)
	}
	if err := a.CopySnapshot(w.t.Context(), c); err != nil {
		w.t.Fatal(err)
	}
	b, err := a.Base(w.t.Context(), c.baseName())
	if err != nil || !bytes.Equal(restored(w.t, a.planBaseOnly(b, TimedPos{}), nil), content.b) {
		w.t.Fatalf("the snapshot at number %d has another content, or %v", number, err)
	}
	return c.Snapshot
}

func TestBaseOfASnapshotStoresOnlyWhatDiffers(t *testing.T) {
	m := &meteredStore{memoryStore: newMemoryStore()}
	w := newWorld(t, 4, nil, m)
	w.busy = 0
	w.put(0, 2*ChunkBytes)
	var numbers []record.Seq // two before the archive begins, and one after its first base
	for i := range 3 {
		numbers = append(numbers, w.commit)
		w.scatter(10, 2*ChunkBytes)
		if i == 1 {
			w.nextBase(Keep{})
			w.scatter(10, 2*ChunkBytes)
		}
	}
	w.send(0, false)
	var earlier *Snapshot
	for _, number := range numbers {
		before := m.bytes()
		earlier = new(w.storeSnapshot(number, earlier))
		if grown := m.bytes() - before; grown > 45*blockBytes {
			t.Errorf("the snapshot at number %d takes %d bytes", number, grown)
		}
	}
}

func TestAbandonedBaseIsNoParent(t *testing.T) {
	w, _ := filledWorld(t, 5, 1<<20, false)
	w.up[0].ChangesSince = w.changesSince
	common := w.commit
	w.scatter(3, 1<<20)
	abandoned := w.nextBase(Keep{})
	for w.commit > common {
		w.goBack()
	}
	w.put(0, 1<<20)
	for w.commit <= abandoned.At.Seq {
		w.lead()
	}
	w.storeSnapshot(abandoned.At.Seq, nil) // before the archive has learned of the new history
	w.first = w.commit                     // so that only the epochs tell
	w.nextBase(Keep{})
	w.newest()
}

func TestBaseBeforeAnAcceptedLossIsNoParent(t *testing.T) {
	w, _ := filledWorld(t, 5, 1<<20, false)
	w.lead()
	loss := w.commit
	w.up[0].LastBreak = func() record.Seq { return loss }
	w.image[0]++ // the server that was forced to lead had not finished its resync
	if b := w.nextBase(Keep{}); !bytes.Equal(restored(t, w.up[0].Archive.planBaseOnly(b, TimedPos{}), nil), w.image) {
		t.Error("the base differs from the image")
	}
}

func TestPatchFetchesOnlyWhatTheStandbyLacks(t *testing.T) {
	w, m := filledWorld(t, 6, 2*ChunkBytes, false)
	first := bytes.Clone(w.image)
	w.scatter(20, 2*ChunkBytes)
	w.nextBase(Keep{})
	later, number := bytes.Clone(w.image), w.commit
	w.scatter(20, 2*ChunkBytes)
	w.add(record.NewTrim(blockBytes, blockBytes))
	w.writes(0)
	plan := w.up[0].Archive.planBaseOnly(w.nextBase(Keep{}), TimedPos{Pos: w.last()})
	for has, content := range map[record.Seq][]byte{0: first, number: later} {
		m.fetched = 0
		standby := &frozen{memory{content}}
		err := (&Patcher{To: standby}).Patch(t.Context(), plan, has, func(int64) {})
		if err != nil || m.fetched > 45*blockBytes || !bytes.Equal(standby.b, w.image) {
			t.Errorf("from number %d: %d bytes are fetched, %v; right content: %v", has, m.fetched, err, bytes.Equal(standby.b, w.image))
		}
	}
}

func TestRestoreOfLayersResumesAtEachStep(t *testing.T) {
	w, _ := filledWorld(t, 7, imageSize, false)
	w.scatter(30, imageSize)
	w.nextBase(Keep{})
	sink, mark := new(memory), ""
	for steps := 1; ; steps++ {
		p, err := w.up[0].Archive.PlanNewest(t.Context())
		if err != nil || p.Resume(mark) != (steps > 1) {
			t.Fatalf("step %d: %v, or the mark %q is refused", steps, err, mark)
		}
		to := &stoppingSink{memory: sink}
		_, err = p.Restore(t.Context(), to, func(int) {
			if !to.stopped {
				mark = p.Mark()
				to.stopped = true
			}
		})
		if err == nil && (steps < 3 || !bytes.Equal(sink.b, w.image)) || err != nil && !errors.Is(err, errStore) {
			t.Fatalf("after %d steps: another content, or %v", steps, err)
		}
		if err == nil {
			return
		}
	}
}

type stoppingSink struct {
	*memory
	stopped bool
}

func (s *stoppingSink) Write(p []byte, off int64) error {
	if s.stopped {
		return errStore
	}
	return s.memory.Write(p, off)
}

// Many bases in a row, among forks, gaps, resizes, lost objects, snapshots, pruning, and a standby that jumps from base
// to base.
func TestLongChainsOfBasesMatchTheVolume(t *testing.T) {
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	const data = 2 << 20
	w, m := filledWorld(t, seed, data, seed%2 == 0)
	ctx, a, r := t.Context(), w.up[0].Archive, w.r
	w.writes(0)
	standby, has, most := &frozen{}, (*Base)(nil), 0
	for round := range 70 {
		w.scatter(2, data)
		w.add(oneOf(r, record.NewZero, record.NewTrim)(r.Int64N(data/512)*512, (r.Int64N(16)+1)*512))
		w.writes(0)
		w.up[0].ChangesSince = oneOf(r, nil, w.changesSince)
		// The first rounds are calm, so that the layers reach their bound.
		switch event := r.IntN(10); {
		case round < layersMax+2:
		case event == 0:
			w.goBack()
		case event == 1:
			w.first = w.commit
		case event == 2:
			names := slices.DeleteFunc(slices.Sorted(maps.Keys(m.list)), func(name string) bool { return !strings.Contains(name, "/chunks/") })
			delete(m.list, oneOf(r, names...))
		case event == 3:
			w.storeSnapshot(w.commit-record.Seq(r.IntN(20)), nil)
		case event == 4:
			w.writes(3)
		}
		b := w.nextBase(Keep{Age: 30 * time.Second})
		most = max(most, len(b.Layers))
		if round < layersMax-2 || round%2 == 0 {
			continue
		}
		p, err := a.PlanNewest(ctx)
		if got := restored(t, p, err); !bytes.Equal(got, w.image) || p.Base.BaseName != b.BaseName {
			t.Fatalf("round %d: the restore from %v differs, or the newest base is %v", round, p.Base.BaseName, b.BaseName)
		}
		number := record.Seq(0)
		if has != nil {
			if continues, _ := p.Continues(ctx, p.Manifest, has.position()); continues {
				number = has.At.Seq
			}
		}
		if err := (&Patcher{To: standby}).Patch(ctx, p, number, func(int64) {}); err != nil || !bytes.Equal(standby.b[:b.Size], w.image) {
			t.Fatalf("round %d: the standby differs after a patch from number %d, or %v", round, number, err)
		}
		has = b
	}
	if most != layersMax {
		t.Errorf("a base had at most %d layers, want %d", most, layersMax)
	}
}

func TestBasesStayReadableFor040WhileAMemberRunsIt(t *testing.T) {
	w, m := filledWorld(t, 8, imageSize, true)
	frameOf := func(b *Base) byte { return m.list[join(w.up[0].Archive.dir(basesDir), b.name())][3] }
	w.version1 = true
	w.size += blockBytes // the last chunk grows
	w.add(record.NewResize(w.size))
	w.put(0, blockBytes)
	w.read = 0
	if b := w.nextBase(Keep{}); frameOf(b) != 1 || b.Version != 1 || len(b.chunks) != 3 || w.read > ChunkBytes+blockBytes {
		t.Errorf("got %+v, after reading %d bytes", b, w.read)
	}
	w.newest()
	w.version1 = false
	w.put(0, blockBytes)
	if b := w.nextBase(Keep{}); frameOf(b) != 2 {
		t.Errorf("a base with layers has format version %d, which 0.4.0 would read", frameOf(b))
	}
	w.version1 = true // the member was down during the last base
	w.put(blockBytes, blockBytes)
	if b := w.nextBase(Keep{}); frameOf(b) != 1 || b.Version != 1 {
		t.Errorf("after a base with layers, 0.4.0 gets one of format version %d", frameOf(b))
	}
	w.newest()
}

// Every later version must read the archive in testdata/layers2.txt. Its second base adds a block and a hole to a base of version 1.
func TestBaseOfVersion2IsRead(t *testing.T) {
	const file = "testdata/layers2.txt"
	key := Key(bytes.Repeat([]byte{2}, KeyBytes))
	want := make([]byte, imageSize)
	copy(want, bytes.Repeat([]byte("old."), blockBytes))
	if *writeGolden {
		m := newMemoryStore()
		w := newWorld(t, 1, key, m)
		w.busy = 0
		w.version1 = true
		w.add(record.NewWrite(0, bytes.Clone(want[:4*blockBytes])))
		w.writes(0)
		w.nextBase(Keep{})
		w.version1 = false
		w.add(record.NewTrim(blockBytes, blockBytes))
		w.add(record.NewWrite(ChunkBytes, bytes.Repeat([]byte("new."), 128)))
		w.writes(0)
		w.nextBase(Keep{})
		saveFixture(t, file, m)
	}
	clear(want[blockBytes : 2*blockBytes])
	copy(want[ChunkBytes:], bytes.Repeat([]byte("new."), 128))
	a := &Archive{Store: loadFixture(t, file), Key: key, Volume: volumeID}
	p, err := a.PlanNewest(t.Context())
	if got := restored(t, p, err); !bytes.Equal(got, want) || len(p.Base.Layers) != 2 {
		t.Errorf("the base has another content, or other layers: %+v", p.Base)
	}
	if c, err := a.Verify(t.Context(), true, func(int, int) {}); err != nil || len(c.Damage) > 0 || c.Chunks != 8 {
		t.Errorf("verify: %+v, %v", c, err)
	}
}

func TestImpossiblePagesAreRefused(t *testing.T) {
	encode := func(sum Sum, extents ...record.Extent) []byte {
		p := &pack{sum: sum}
		for _, x := range extents {
			p.runs = append(p.runs, packRun{Extent: x})
		}
		return appendPack(nil, p)
	}
	good := encode(Sum{1}, record.Extent{Lo: 4096, Hi: 8192})
	if packs, err := decodePacks(good); err != nil || len(packs) != 1 {
		t.Fatalf("got %v, %v", packs, err)
	}
	for name, b := range map[string][]byte{
		"cut":            good[:len(good)-1],
		"overlapping":    slices.Concat(good, good),
		"without runs":   encode(Sum{1}),
		"an empty run":   encode(Sum{1}, record.Extent{}),
		"too much data":  encode(Sum{1}, record.Extent{Hi: ChunkBytes + 1}),
		"without a sum":  encode(Sum{}, record.Extent{Hi: 512}),
		"beyond any end": encode(Sum{1}, record.Extent{Lo: record.MaxSize, Hi: record.MaxSize + 512}),
	} {
		if _, err := decodePacks(b); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
