package archive

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/journal/record"
)

var seedFlag = flag.Uint64("archive-seed", 0, "play one history of TestRestoreMatchesTheVolumeAtEveryNumber")

// short picks the smaller amount with -short.
func short(long, short int) int {
	if testing.Short() {
		return short
	}
	return long
}

// world models a volume whose masters abandon records, whose journal is trimmed, and whose store fails.
type world struct {
	t        *testing.T
	r        *rand.Rand
	recs     []*record.Record // number i+1
	epochs   []wire.EpochStart
	first    record.Seq // lowest number that the journal has
	commit   record.Seq
	image    []byte // at commit
	size     int64
	busy     int // 0 disables writes during a base
	counter  uint64
	clock    int64
	store    *failing
	up       [2]*Uploader
	copying  *Copy
	version1 bool  // a member runs 0.4.0
	read     int64 // bytes that bases have read
}

var (
	volumeID  = record.VolumeID{1, 2, 3}
	imageSize = int64(2*ChunkBytes + 5*512)
)

func newWorld(t *testing.T, seed uint64, key Key, s Store) *world {
	w := &world{t: t, r: rand.New(rand.NewPCG(seed, 7)), first: 1, size: imageSize, image: make([]byte, imageSize), clock: 1e18, busy: 1}
	w.store = &failing{Store: s, r: rand.New(rand.NewPCG(seed, 8))}
	for i := range w.up {
		w.up[i] = &Uploader{Archive: &Archive{Store: w.store, Key: key, Volume: volumeID}, Journal: w, About: func() Manifest {
			return Manifest{Cluster: "lab", Name: "vol0", Size: w.size, Server: string(rune('a' + i)), Written: time.Unix(0, w.clock)}
		}}
	}
	w.lead()
	return w
}

func (w *world) last() record.Pos {
	if len(w.recs) == 0 {
		return record.Pos{}
	}
	return w.recs[len(w.recs)-1].Pos()
}

func (w *world) add(r *record.Record) {
	w.clock += int64(w.r.IntN(1e9)) + 1
	r.Volume, r.Origin = volumeID, record.MustServerID("a")
	r.Seal(record.Epoch{Counter: w.counter, Server: record.MustServerID("a")}, w.last(), w.clock)
	w.recs = append(w.recs, r)
}

// lead begins a mastership.
func (w *world) lead() {
	w.counter++
	w.add(record.NewState(record.KindEpoch, []byte("state")))
	w.epochs = append(w.epochs, wire.EpochStart{Epoch: w.recs[len(w.recs)-1].Epoch, First: w.last()})
	w.commitTo(w.last().Seq)
}

func (w *world) write() {
	n := int64(w.r.IntN(40)+1) * 512
	off := w.r.Int64N(w.size/512-n/512) * 512
	switch w.r.IntN(12) {
	case 0:
		w.add(record.NewZero(off, n))
	case 1:
		w.add(record.NewTrim(off, w.size-off))
	case 2:
		if w.size < imageSize+3*ChunkBytes {
			w.size += int64(w.r.IntN(3000)+1) * 512
			w.add(record.NewResize(w.size))
		}
	default:
		b := bytes.Repeat([]byte{byte(w.r.Uint32())}, int(n))
		w.r.Shuffle(len(b), func(i, _ int) { b[i] ^= byte(i) })
		w.add(record.NewWrite(off, b))
	}
	if w.r.IntN(3) > 0 {
		w.commitTo(w.last().Seq - record.Seq(w.r.IntN(3)))
	}
}

func (w *world) commitTo(seq record.Seq) {
	for w.commit < seq {
		w.image = change(w.t, w.image, w.recs[w.commit])
		w.commit++
	}
}

func change(t *testing.T, image []byte, r *record.Record) []byte {
	switch {
	case r.Kind == record.KindResize:
		return append(image, make([]byte, r.Length-int64(len(image)))...)
	case r.Kind == record.KindWrite:
		data, err := r.Payload(nil)
		if err != nil {
			t.Fatal(err)
		}
		copy(image[r.Offset:], data)
	case r.Kind.ChangesImage():
		clear(image[r.Offset : r.Offset+r.Length])
	}
	return image
}

func (w *world) at(seq record.Seq) []byte {
	image := make([]byte, imageSize, max(imageSize, w.size))
	for _, r := range w.recs[:seq] {
		image = change(w.t, image, r)
	}
	return image
}

// goBack continues from an earlier number, as after losing a master with unreplicated records.
func (w *world) goBack() {
	to := w.commit - min(w.commit-1, record.Seq(w.r.IntN(30)))
	w.recs = w.recs[:to]
	w.epochs = slices.DeleteFunc(w.epochs, func(e wire.EpochStart) bool { return e.First.Seq > to })
	w.image, w.commit, w.first = w.at(to), to, min(w.first, to)
	w.size = int64(len(w.image))
	if w.copying != nil { // a real server notices that its image was replaced
		_ = w.copying.Cancel(context.Background())
		w.copying = nil
	}
	w.lead()
}

func (w *world) Committed() record.Seq { return w.commit }

func (w *world) TimedPos(seq record.Seq) (TimedPos, error) {
	if seq < w.first-1 || seq > w.last().Seq {
		return TimedPos{}, errors.New("not there")
	}
	if seq == 0 {
		return TimedPos{}, nil
	}
	r := w.recs[seq-1]
	return TimedPos{r.Pos(), r.Time}, nil
}

func (w *world) Records(from, to record.Seq, bytesMax int64) ([]*record.Record, error) {
	if from < w.first || from > w.last().Seq {
		return nil, errors.New("not there")
	}
	return w.recs[from-1 : min(to, from+record.Seq(w.r.IntN(20)))], nil
}

func (w *world) Borrow(context.Context, record.Seq, record.Seq, int64) ([]*record.Record, error) {
	return nil, ErrTrimmed
}

func (w *world) Epochs() (list []Epoch) {
	for _, e := range w.epochs {
		list = append(list, Epoch{e.Epoch, e.First.Seq, e.First.Sum})
	}
	return list
}

func (w *world) Common(theirs []Epoch, last record.Seq) (record.Seq, bool) {
	var h []wire.EpochStart
	for _, e := range theirs {
		h = append(h, wire.EpochStart{Epoch: e.Epoch, First: record.Pos{Seq: e.First, Sum: e.Sum}})
	}
	common := epochs.Records(epochs.Journal{Epochs: h, Last: last}, epochs.Journal{Epochs: w.epochs, Last: w.last().Seq})
	return common, common < min(last, w.last().Seq)
}

// Size is that of the image, which grows only when the resize is committed.
func (w *world) Size() int64 { return int64(len(w.image)) }

// Data sometimes takes holes for data, as a device does.
func (w *world) Data(_ context.Context, x record.Extent) iter.Seq2[record.Extent, error] {
	if w.busy > 0 && w.r.IntN(3) == 0 {
		return allData(x)
	}
	return dataIn(w.image, x)
}

func allData(x record.Extent) iter.Seq2[record.Extent, error] {
	return func(yield func(record.Extent, error) bool) { yield(x, nil) }
}

func dataIn(image []byte, x record.Extent) iter.Seq2[record.Extent, error] {
	return func(yield func(record.Extent, error) bool) {
		for found, zero := range blockRuns(image[min(x.Lo, int64(len(image))):min(x.Hi, int64(len(image)))], x.Lo) {
			if !zero && !yield(found, nil) {
				return
			}
		}
	}
}

// ReadRanges simulates concurrent client writes.
func (w *world) ReadRanges(_ context.Context, ranges []Range) error {
	for range w.r.IntN(4) * w.busy {
		w.write()
	}
	for _, r := range ranges {
		clear(r.Into)
		copy(r.Into, w.image[min(r.Off, int64(len(w.image))):])
		w.read += int64(len(r.Into))
	}
	return nil
}

// changesSince is the volume's record of changes. It trusts the caller to have checked the history.
func (w *world) changesSince(_ record.Epoch, after record.Seq) Changes {
	return func(_ context.Context, visit func(record.Extent)) bool {
		for _, r := range w.recs[min(after, w.commit):w.commit] {
			if r.Kind.ChangesImage() {
				visit(r.Extent())
			}
		}
		return true
	}
}

func (w *world) upload() {
	u := w.up[w.r.IntN(2)]
	ctx := context.Background()
	if u.Refresh(ctx) != nil {
		return
	}
	if _, err := u.Send(ctx); errors.Is(err, ErrNewer) {
		w.t.Fatal(err)
	}
	switch w.clock % 8 { // these parts are too few to get an index by themselves
	case 0:
		u.indexer = indexer{} // a crash
	case 1, 2, 3, 4, 5:
		u.indexer.storeAfter(ctx, u.Archive, 0)
	}
}

// base advances a base by one step.
func (w *world) base() {
	ctx := context.Background()
	u := w.up[0]
	if w.copying == nil {
		if u.Refresh(ctx) != nil {
			return
		}
		if _, err := u.Send(ctx); err != nil {
			return
		}
		c, err := u.BeginCopy(ctx, nil)
		if errors.Is(err, ErrLocked) { // a failed pruning has left its lock, which now expires
			dir := u.Archive.dir(locksDir)
			locks, _ := listObjects(ctx, w.store.Store, dir)
			for _, o := range locks {
				_ = w.store.Store.Delete(ctx, join(dir, o.Name))
			}
			c, err = u.BeginCopy(ctx, nil)
		}
		if err != nil {
			return
		}
		if c.Run(ctx, w, CopyOptions{Version1: w.version1}, func() (record.Seq, error) { return w.commit, nil }) != nil {
			_ = c.Cancel(ctx)
			return
		}
		w.copying = c
		return
	}
	if u.Refresh(ctx) != nil {
		return
	}
	if _, err := u.Send(ctx); err != nil {
		return
	}
	if _, _, err := w.copying.Finish(ctx, Keep{Age: time.Duration(w.r.IntN(20)+1) * time.Second, Count: w.r.IntN(3)}); !errors.Is(err, ErrEarly) {
		w.copying = nil
	}
}

// memory is a Sink.
type memory struct{ b []byte }

func (m *memory) Write(p []byte, off int64) error {
	if copy(m.b[off:], p) != len(p) {
		return errors.New("beyond the end")
	}
	return nil
}
func (m *memory) Zero(off, n int64) error { clear(m.b[off : off+n]); return nil }
func (m *memory) Resize(size int64) error {
	m.b = append(m.b, make([]byte, size-int64(len(m.b)))...)
	return nil
}

// check restores some numbers of each span, and compares.
func (w *world) check() (points int) {
	ctx := context.Background()
	a := w.up[0].Archive
	s, err := a.Overview(ctx)
	if err != nil {
		w.t.Fatal(err)
	}
	if len(s.Missing) > 0 {
		w.t.Errorf("missing: %v", s.Missing)
	}
	for _, span := range s.Spans {
		for _, n := range []record.Seq{span.First.Seq, span.Last.Seq, span.First.Seq + record.Seq(w.r.Uint64N(uint64(span.Last.Seq-span.First.Seq+1)))} {
			p, err := a.Plan(ctx, func(seq record.Seq, _ int64) bool { return seq <= n })
			if err != nil {
				w.t.Fatalf("plan of number %d in %v: %v", n, span, err)
			}
			m := new(memory)
			at, err := p.Restore(ctx, m, func(int) {})
			if err != nil {
				w.t.Fatalf("restore number %d: %v", n, err)
			}
			if at.Seq != n || at.Pos != w.recs[n-1].Pos() {
				w.t.Fatalf("restored %v, want number %d", at.Pos, n)
			}
			if want := w.at(n); !bytes.Equal(m.b, want) {
				i := 0
				for i < min(len(m.b), len(want)) && m.b[i] == want[i] {
					i++
				}
				w.t.Fatalf("number %d, from base %v: %d bytes, want %d; they differ at %d", n, p.Base.BaseName, len(m.b), len(want), i)
			}
			w.checkViews(n, at, m.b)
			points++
		}
	}
	c, err := a.Verify(ctx, true, func(int, int) {})
	if err != nil || len(c.Damage) > 0 != (points == 0) { // an archive without a base counts as damaged
		w.t.Errorf("verify: %v %v", c, err)
	}
	return points
}

// without is a Store that has lost an object.
type without struct {
	Store
	name string
}

func (s without) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if name == s.name {
		return nil, ErrMissing
	}
	return s.Store.Get(ctx, name, bytesMax)
}

func (s without) List(ctx context.Context, dir, after string, visit func(Object) error) error {
	return s.Store.List(ctx, dir, after, func(o Object) error {
		if join(dir, o.Name) == s.name {
			return nil
		}
		return visit(o)
	})
}

// checkLosses hides one part at a time. Each restore must be exact or refused.
func (w *world) checkLosses() (restored, refused int) {
	ctx := context.Background()
	a := w.up[0].Archive
	s, err := a.Overview(ctx)
	if err != nil {
		w.t.Fatal(err)
	}
	for range min(5, len(s.segments)) {
		lost, less := s.segments[w.r.IntN(len(s.segments))], *a
		less.Store = without{a.Store, join(a.dir(segmentsDir), lost.name())}
		for _, span := range s.Spans {
			for _, n := range []record.Seq{span.Last.Seq, max(span.First.Seq, lost.From.Seq), lost.To.Seq, span.First.Seq + record.Seq(w.r.Uint64N(uint64(span.Last.Seq-span.First.Seq+1)))} {
				if n < span.First.Seq || n > span.Last.Seq {
					continue
				}
				at, m := TimedPos{}, new(memory)
				p, err := less.Plan(ctx, func(seq record.Seq, _ int64) bool { return seq <= n })
				if err == nil && !p.Reaches(n) {
					err = ErrMissing // as the restore command does
				}
				if err == nil {
					at, err = p.Restore(ctx, m, func(int) {})
				}
				switch {
				case err != nil:
					refused++
				case at.Pos != w.recs[n-1].Pos() || !bytes.Equal(m.b, w.at(n)):
					w.t.Fatalf("without records %d to %d: number %d is restored as %v, of other content: %v", lost.From.Seq+1, lost.To.Seq, n, at.Pos, !bytes.Equal(m.b, w.at(n)))
				default:
					restored++
				}
			}
		}
	}
	return restored, refused
}

func oneOf[T any](r *rand.Rand, list ...T) T { return list[r.IntN(len(list))] }

func (w *world) play(steps int) {
	for range steps {
		w.store.part = []int{0, 0, 5, 30}[w.r.IntN(4)]
		switch w.r.IntN(24) {
		case 0:
			w.goBack()
		case 1:
			w.first = max(w.first, w.commit-record.Seq(w.r.IntN(int(min(w.commit, 60)))))
		case 2, 3, 4, 5:
			w.base()
		case 6, 7, 8, 9, 10, 11:
			w.upload()
		case 12:
			w.lead()
			w.version1 = w.r.IntN(2) == 0
			w.up[0].ChangesSince = oneOf(w.r, nil, w.changesSince)
		default:
			for range w.r.IntN(10) {
				w.write()
			}
		}
	}
	w.store.part = 0
	w.upload() // cuts off a lost master's records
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
		if testing.Short() && points > 0 {
			break
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Logf("again: -archive-seed %d", seed)
			var key Key
			if seed%3 == 0 {
				key = bytes.Repeat([]byte{9}, KeyBytes)
			}
			m := newMemoryStore()
			m.versioned, m.unconditional = seed%2 == 0, seed%5 == 0
			w := newWorld(t, seed, key, m)
			for range short(3, 2) {
				w.play(60)
				if _, err := w.up[0].Archive.Manifest(t.Context()); err == nil {
					points += w.check()
					yes, no := w.checkLosses()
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
	w := newWorld(t, seeds.Next(t), nil, newMemoryStore())
	w.busy = 0
	grow := func() {
		w.write()
		w.commitTo(w.last().Seq)
		w.upload()
	}
	grow()
	w.base()
	w.base()
	for range 8 {
		grow()
	}
	if s, err := w.up[0].Archive.Overview(t.Context()); err != nil || len(s.Spans) != 1 || s.Spans[0].Bases[0].From != s.Manifest.Timelines[0].From.Pos {
		t.Fatalf("%+v %v, want one base, and records behind it", s, err)
	}
	if restored, refused := w.checkLosses(); restored == 0 || refused == 0 {
		t.Errorf("%d numbers were restored, %d refused", restored, refused)
	}
}

// through includes the records up to a number.
func through(number record.Seq) Until {
	return func(seq record.Seq, _ int64) bool { return seq <= number }
}
