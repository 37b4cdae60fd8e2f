package modeltest

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/blockrun"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Short picks the smaller amount with -short.
func Short(long, short int) int {
	if testing.Short() {
		return short
	}
	return long
}

// World models a volume whose masters abandon records, whose journal is trimmed, and whose store fails.
type World struct {
	T           *testing.T
	Rand        *rand.Rand
	Recs        []*record.Record // number i+1
	EpochStarts []wire.EpochStart
	First       record.Seq // lowest number that the journal has
	Commit      record.Seq // the last committed record
	Image       []byte     // at commit
	VolumeSize  int64
	Busy        int    // 0 disables writes during a base
	Counter     uint64 // of the current epoch
	Clock       int64  // the time of the last record, in Unix nanoseconds
	Store       *storetest.Failing
	Up          [2]*archive.Uploader // the uploaders of two servers
	Copying     *archive.Copy        // the unfinished base, or nil
	Version1    bool                 // the next bases are of version 1
	BytesRead   int64                // bytes that bases have read
}

var (
	// VolumeID identifies the modelled volume.
	VolumeID = record.VolumeID{1, 2, 3}
	// ImageSize is the size with which a World begins.
	ImageSize = int64(2*archive.ChunkBytes + 5*512)
)

// NewWorld returns an empty volume with two uploaders to s.
func NewWorld(t *testing.T, seed uint64, key archive.Key, s objstore.Store) *World {
	w := &World{T: t, Rand: rand.New(rand.NewPCG(seed, 7)), First: 1, VolumeSize: ImageSize, Image: make([]byte, ImageSize), Clock: 1e18, Busy: 1}
	w.Store = &storetest.Failing{Store: s, Rand: rand.New(rand.NewPCG(seed, 8))}
	for i := range w.Up {
		w.Up[i] = &archive.Uploader{Archive: &archive.Archive{Store: w.Store, Key: key, Volume: VolumeID}, Journal: w, About: func() archive.Manifest {
			return archive.Manifest{Cluster: "lab", Name: "vol0", Size: w.VolumeSize, Server: string(rune('a' + i)), Written: time.Unix(0, w.Clock)}
		}}
	}
	w.Lead()
	return w
}

// Last returns the position of the last record.
func (w *World) Last() record.Pos {
	if len(w.Recs) == 0 {
		return record.Pos{}
	}
	return w.Recs[len(w.Recs)-1].Pos()
}

// Add appends a record without committing it.
func (w *World) Add(r *record.Record) {
	w.Clock += int64(w.Rand.IntN(1e9)) + 1
	r.Volume, r.Origin = VolumeID, record.MustServerID("a")
	r.Seal(record.Epoch{Counter: w.Counter, Server: record.MustServerID("a")}, w.Last(), w.Clock)
	w.Recs = append(w.Recs, r)
}

// Lead begins a mastership.
func (w *World) Lead() {
	w.Counter++
	w.Add(record.NewState(record.KindEpoch, []byte("state")))
	w.EpochStarts = append(w.EpochStarts, wire.EpochStart{Epoch: w.Recs[len(w.Recs)-1].Epoch, First: w.Last()})
	w.CommitTo(w.Last().Seq)
}

// Write appends a random change, and may commit it.
func (w *World) Write() {
	n := int64(w.Rand.IntN(40)+1) * 512
	off := w.Rand.Int64N(w.VolumeSize/512-n/512) * 512
	switch w.Rand.IntN(12) {
	case 0:
		w.Add(record.NewZero(off, n))
	case 1:
		w.Add(record.NewTrim(off, w.VolumeSize-off))
	case 2:
		if w.VolumeSize < ImageSize+3*archive.ChunkBytes {
			w.VolumeSize += int64(w.Rand.IntN(3000)+1) * 512
			w.Add(record.NewResize(w.VolumeSize))
		}
	default:
		b := bytes.Repeat([]byte{byte(w.Rand.Uint32())}, int(n))
		w.Rand.Shuffle(len(b), func(i, _ int) { b[i] ^= byte(i) })
		w.Add(record.NewWrite(off, b))
	}
	if w.Rand.IntN(3) > 0 {
		w.CommitTo(w.Last().Seq - record.Seq(w.Rand.IntN(3)))
	}
}

// CommitTo applies the records up to seq to the image.
func (w *World) CommitTo(seq record.Seq) {
	for w.Commit < seq {
		w.Image = change(w.T, w.Image, w.Recs[w.Commit])
		w.Commit++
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

// At returns the volume's content at a number.
func (w *World) At(seq record.Seq) []byte {
	image := make([]byte, ImageSize, max(ImageSize, w.VolumeSize))
	for _, r := range w.Recs[:seq] {
		image = change(w.T, image, r)
	}
	return image
}

// GoBack continues from an earlier number, as after losing a master with unreplicated records.
func (w *World) GoBack() {
	to := w.Commit - min(w.Commit-1, record.Seq(w.Rand.IntN(30)))
	w.Recs = w.Recs[:to]
	w.EpochStarts = slices.DeleteFunc(w.EpochStarts, func(e wire.EpochStart) bool { return e.First.Seq > to })
	w.Image, w.Commit, w.First = w.At(to), to, min(w.First, to)
	w.VolumeSize = int64(len(w.Image))
	if w.Copying != nil { // a real server notices that its image was replaced
		_ = w.Copying.Cancel(context.Background())
		w.Copying = nil
	}
	w.Lead()
}

func (w *World) Committed() record.Seq { return w.Commit }

func (w *World) TimedPos(seq record.Seq) (archive.TimedPos, error) {
	if seq < w.First-1 || seq > w.Last().Seq {
		return archive.TimedPos{}, errors.New("not there")
	}
	if seq == 0 {
		return archive.TimedPos{}, nil
	}
	r := w.Recs[seq-1]
	return archive.TimedPos{Pos: r.Pos(), Time: r.Time}, nil
}

func (w *World) Records(from, to record.Seq, bytesMax int64) ([]*record.Record, error) {
	if from < w.First || from > w.Last().Seq {
		return nil, errors.New("not there")
	}
	return w.Recs[from-1 : min(to, from+record.Seq(w.Rand.IntN(20)))], nil
}

func (w *World) Borrow(context.Context, record.Seq, record.Seq, int64) ([]*record.Record, error) {
	return nil, archive.ErrTrimmed
}

func (w *World) Epochs() (list []archive.Epoch) {
	for _, e := range w.EpochStarts {
		list = append(list, archive.Epoch{Epoch: e.Epoch, First: e.First.Seq, Sum: e.First.Sum})
	}
	return list
}

func (w *World) Common(theirs []archive.Epoch, last record.Seq) (record.Seq, bool) {
	var h []wire.EpochStart
	for _, e := range theirs {
		h = append(h, wire.EpochStart{Epoch: e.Epoch, First: record.Pos{Seq: e.First, Sum: e.Sum}})
	}
	common := epochs.Records(epochs.Journal{Epochs: h, Last: last}, epochs.Journal{Epochs: w.EpochStarts, Last: w.Last().Seq})
	return common, common < min(last, w.Last().Seq)
}

// Size is that of the image, which grows only when the resize is committed.
func (w *World) Size() int64 { return int64(len(w.Image)) }

// Data sometimes takes holes for data, as a device does.
func (w *World) Data(_ context.Context, x record.Extent) iter.Seq2[record.Extent, error] {
	if w.Busy > 0 && w.Rand.IntN(3) == 0 {
		return AllData(x)
	}
	return dataIn(w.Image, x)
}

// AllData reports the whole extent as data.
func AllData(x record.Extent) iter.Seq2[record.Extent, error] {
	return func(yield func(record.Extent, error) bool) { yield(x, nil) }
}

func dataIn(image []byte, x record.Extent) iter.Seq2[record.Extent, error] {
	return func(yield func(record.Extent, error) bool) {
		for found, zero := range blockrun.Zeroes(image[min(x.Lo, int64(len(image))):min(x.Hi, int64(len(image)))], x.Lo) {
			if !zero && !yield(found, nil) {
				return
			}
		}
	}
}

// ReadRanges simulates concurrent client writes.
func (w *World) ReadRanges(_ context.Context, ranges []archive.Range) error {
	for range w.Rand.IntN(4) * w.Busy {
		w.Write()
	}
	for _, r := range ranges {
		clear(r.Into)
		copy(r.Into, w.Image[min(r.Off, int64(len(w.Image))):])
		w.BytesRead += int64(len(r.Into))
	}
	return nil
}

// ChangesSince is the volume's record of changes. It trusts the caller to have checked the history.
func (w *World) ChangesSince(_ record.Epoch, after record.Seq) archive.Changes {
	return func(_ context.Context, visit func(record.Extent)) bool {
		for _, r := range w.Recs[min(after, w.Commit):w.Commit] {
			if r.Kind.ChangesImage() {
				visit(r.Extent())
			}
		}
		return true
	}
}

// StepBase advances a base by one step.
func (w *World) StepBase() {
	ctx := context.Background()
	u := w.Up[0]
	if u.Refresh(ctx) != nil {
		return
	}
	if _, err := u.Send(ctx); err != nil {
		return
	}
	if w.Copying == nil {
		if end, _ := u.End(); w.Version1 && end.Seq == w.Commit && end.Seq > 0 {
			w.baseOfVersion1(end)
			return
		}
		c, err := u.BeginCopy(ctx, nil)
		if errors.Is(err, archive.ErrLocked) { // a failed pruning has left its lock, which now expires
			dir := u.Archive.Dir(objstore.LocksDir)
			locks, _ := objstore.ListObjects(ctx, w.Store.Store, dir)
			for _, o := range locks {
				_ = w.Store.Store.Delete(ctx, objstore.Join(dir, o.Name))
			}
			c, err = u.BeginCopy(ctx, nil)
		}
		if err != nil {
			return
		}
		if c.Run(ctx, w, archive.CopyOptions{}, func() (record.Seq, error) { return w.Commit, nil }) != nil {
			_ = c.Cancel(ctx)
			return
		}
		w.Copying = c
		return
	}
	if _, _, err := w.Copying.Finish(ctx, retention.Keep{Age: time.Duration(w.Rand.IntN(20)+1) * time.Second, Count: w.Rand.IntN(3)}); !errors.Is(err, archive.ErrEarly) {
		w.Copying = nil
	}
}

// Memory is a Sink.
type Memory struct{ Bytes []byte }

func (m *Memory) Write(p []byte, off int64) error {
	if copy(m.Bytes[off:], p) != len(p) {
		return errors.New("beyond the end")
	}
	return nil
}
func (m *Memory) Zero(off, n int64) error { clear(m.Bytes[off : off+n]); return nil }
func (m *Memory) Resize(size int64) error {
	m.Bytes = append(m.Bytes, make([]byte, size-int64(len(m.Bytes)))...)
	return nil
}

// Check restores some numbers of each span, and compares.
func (w *World) Check() (points int) {
	ctx := context.Background()
	a := w.Up[0].Archive
	s, err := a.Overview(ctx)
	if err != nil {
		w.T.Fatal(err)
	}
	if len(s.Missing) > 0 {
		w.T.Errorf("missing: %v", s.Missing)
	}
	for _, span := range s.Spans {
		for _, n := range []record.Seq{span.First.Seq, span.Last.Seq, span.First.Seq + record.Seq(w.Rand.Uint64N(uint64(span.Last.Seq-span.First.Seq+1)))} {
			p, err := restore.NewPlan(ctx, a, Through(n))
			if err != nil {
				w.T.Fatalf("plan of number %d in %v: %v", n, span, err)
			}
			m := new(Memory)
			at, err := p.Restore(ctx, m, func(int) {})
			if err != nil {
				w.T.Fatalf("restore number %d: %v", n, err)
			}
			if at.Seq != n || at.Pos != w.Recs[n-1].Pos() || p.End.Pos != at.Pos {
				w.T.Fatalf("planned %v and restored %v, want number %d", p.End.Pos, at.Pos, n)
			}
			if want := w.At(n); !bytes.Equal(m.Bytes, want) {
				i := 0
				for i < min(len(m.Bytes), len(want)) && m.Bytes[i] == want[i] {
					i++
				}
				w.T.Fatalf("number %d, from base %v: %d bytes, want %d; they differ at %d", n, p.Base.BaseName, len(m.Bytes), len(want), i)
			}
			w.checkViews(n, at, m.Bytes)
			points++
		}
	}
	c, err := restore.Verify(ctx, a, true, func(int, int) {})
	if err != nil || len(c.Damage) > 0 != (points == 0) { // an archive without a base counts as damaged
		w.T.Errorf("verify: %v %v", c, err)
	}
	return points
}

// Through includes the records up to a number.
func Through(number record.Seq) restore.Until {
	return func(seq record.Seq, _ int64) bool { return seq <= number }
}
