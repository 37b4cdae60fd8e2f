package modeltest

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"math/rand/v2"
	"path"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/journal/record"
)

var (
	// Noon is the time at which the fixtures were written.
	Noon = time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC)
	// Ancestor is the volume that Described continues.
	Ancestor = record.VolumeID{0xaa}
)

// Described returns a description with an origin and two snapshots.
func Described() archive.Description {
	return archive.Description{Version: 1, Volume: VolumeID, Cluster: "lab", Name: "vol0", Size: 1024, Server: "a", Written: Noon, Number: 3,
		Options: map[string]string{"label": "shop/orders", "shared": "yes"}, Created: Noon.Add(-time.Hour), Removed: Noon,
		Continues: &archive.Origin{Volume: Ancestor, Number: 7, Time: Noon, Successor: true, Generation: 1},
		Snapshots: []archive.Snapshot{{Name: "first", Number: 1, Time: Noon, Size: 1024, Held: true}, {Name: "second", Number: 2, Time: Noon, Size: 1024, Expires: Noon}}}
}

// Describe replaces the stored description.
func Describe(t *testing.T, a *archive.Archive, d archive.Description) {
	t.Helper()
	if _, err := a.Describe(t.Context(), func(*archive.Description) *archive.Description { return &d }); err != nil {
		t.Fatal(err)
	}
}

// Restored returns the content that a plan restores.
func Restored(t *testing.T, p *restore.Plan, err error) []byte {
	t.Helper()
	m := new(Memory)
	if err == nil {
		_, err = p.Restore(t.Context(), m, func(int) {})
	}
	if err != nil {
		t.Fatal(err)
	}
	return m.Bytes
}

// Small archives a 1 KiB volume as a base and one later record.
func Small(t *testing.T, a *archive.Archive) {
	ctx := context.Background()
	var recs []*record.Record
	at := record.Pos{}
	for i, r := range []*record.Record{record.NewState(record.KindEpoch, []byte("x")), record.NewWrite(0, bytes.Repeat([]byte("old."), 128)), record.NewWrite(512, bytes.Repeat([]byte("new."), 128))} {
		r.Volume, r.Origin = a.Volume, record.MustServerID("a")
		r.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, at, int64(1e18+i))
		at = r.Pos()
		recs = append(recs, r)
	}
	place := func(i int) archive.TimedPos { return archive.TimedPos{Pos: recs[i].Pos(), Time: recs[i].Time} }
	segment, err := a.PutRecords(ctx, place(1).Pos, recs[2:])
	if err != nil {
		t.Fatal(err)
	}
	base := &archive.Base{Name: "vol0", BaseName: archive.BaseName{At: place(1).Pos, From: place(1).Pos, Time: place(1).Time}}
	PutBaseOfVersion1(t, a, base, append(bytes.Repeat([]byte("old."), 128), make([]byte, 512)...))
	h := &archive.Manifest{Cluster: "lab", Name: "vol0", Size: 1024, Server: "a", Written: time.Unix(1e9, 0).UTC(), Timelines: []archive.Timeline{{From: place(1), To: archive.TimedPos{Pos: segment.To, Time: segment.Time}}},
		Epochs: []archive.Epoch{{Epoch: recs[0].Epoch, First: 1, Sum: recs[0].Sum}}}
	object, err := a.SealManifest(h)
	if err == nil {
		err = a.Store.Put(ctx, objstore.Join(objstore.ManifestsDir, a.Volume.String()), object, false)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Still returns a 1 KiB volume that starts with these bytes.
func Still(start string) *Frozen {
	return &Frozen{Memory{Bytes: append([]byte(start), make([]byte, 1024-len(start))...)}}
}

// Numbered returns another id for each i.
func Numbered(i int) record.VolumeID { return record.VolumeID{1, byte(i), byte(i >> 8)} }

// FilledWorld returns a quiet volume whose first bytes are noise, with its first base.
func FilledWorld(t *testing.T, seed uint64, data int64, version1 bool) (*World, *storetest.MeteredStore) {
	m := &storetest.MeteredStore{MemoryStore: storetest.NewMemoryStore()}
	w := NewWorld(t, seed, nil, m)
	w.Busy = 0
	w.Version1 = version1
	w.Put(0, data)
	w.NextBase(retention.Keep{})
	w.Version1 = false
	return w, m
}

func noiseOf(r *rand.Rand, n int64) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(r.Uint32()), byte(r.Uint32()), byte(r.Uint32()), byte(r.Uint32())}).Read(b)
	return b
}

// ThinVolume has equal runs of data, far apart. It is a Source, and a Sink that only counts.
type ThinVolume struct {
	Bytes, Runs, RunBytes int64 // the size, and the number and length of the runs
	Read, Written, Calls  int64 // bytes read and written, and calls of Data and Zero
}

func (v *ThinVolume) Size() int64 { return v.Bytes }

func (v *ThinVolume) Data(_ context.Context, x record.Extent) iter.Seq2[record.Extent, error] {
	v.Calls++
	return func(yield func(record.Extent, error) bool) {
		for off := int64(0); off < x.Hi; off += v.Bytes / v.Runs {
			if off >= x.Lo && !yield(record.Extent{Lo: off, Hi: off + v.RunBytes}, nil) {
				return
			}
		}
	}
}

func (v *ThinVolume) ReadRanges(_ context.Context, ranges []archive.Range) error {
	for _, r := range ranges {
		copy(r.Into, bytes.Repeat(fmt.Appendf(nil, "%16x", r.Off), len(r.Into)/16))
		v.Read += int64(len(r.Into))
	}
	return nil
}

func (v *ThinVolume) Write(p []byte, _ int64) error { v.Written += int64(len(p)); return nil }
func (v *ThinVolume) Zero(int64, int64) error       { v.Calls++; return nil }
func (v *ThinVolume) Resize(int64) error            { return nil }

// Frozen is the content of a snapshot or a standby.
type Frozen struct{ Memory }

func (f *Frozen) Size() int64 { return int64(len(f.Bytes)) }

func (f *Frozen) Data(_ context.Context, x record.Extent) iter.Seq2[record.Extent, error] {
	return dataIn(f.Bytes, x)
}

func (f *Frozen) Read(_ context.Context, p []byte, off int64) (bool, error) {
	copy(p, f.Bytes[off:])
	return false, nil
}

func (f *Frozen) ReadRanges(_ context.Context, ranges []archive.Range) error {
	for _, r := range ranges {
		copy(r.Into, f.Bytes[r.Off:])
	}
	return nil
}

// OneDay is the interval between the bases of a Prunable.
const OneDay = 24 * time.Hour

// distant is a Pipelined store in virtual time. It fails the test if a log segment appears before its predecessor.
type distant struct {
	*storetest.MemoryStore
	t *testing.T
	// Trip returns how long an object travels, how long the store then takes to answer, and whether the upload fails.
	Trip    func(size int) (travel, answer time.Duration, err error)
	Discard bool // only the names of log segments are kept

	counting     sync.Mutex // guards the fields below, and calls of trip
	ends         map[record.Pos]bool
	flying, Most int // bytes
}

func (d *distant) Put(ctx context.Context, name string, b []byte, _ bool) error {
	return d.PutInTurn(ctx, name, b, func(context.Context) error { return nil })
}

func (d *distant) PutInTurn(ctx context.Context, name string, b []byte, turn objstore.Turn) error {
	d.counting.Lock()
	travel, answer, err := d.Trip(len(b))
	d.flying += len(b)
	d.Most = max(d.Most, d.flying)
	d.counting.Unlock()
	clock.Sleep(ctx, travel)
	if err == nil {
		err = turn(ctx)
	}
	clock.Sleep(ctx, answer) // a request that was sent whole takes effect even if its sender dies
	d.counting.Lock()
	defer d.counting.Unlock()
	d.flying -= len(b)
	if err != nil {
		return err
	}
	if p, ok := archive.ParseSegment(path.Base(name)); ok {
		if !d.ends[p.From] {
			d.t.Errorf("records %d to %d appear before their predecessor", p.From.Seq+1, p.To.Seq)
		}
		d.ends[p.To] = true
		if d.Discard {
			b = nil
		}
	}
	return d.MemoryStore.Put(ctx, name, b, true)
}

// DistantWorld returns a volume with a base, whose further uploads go through a distant store.
func DistantWorld(t *testing.T, seed uint64) (*World, *distant) {
	m := storetest.NewMemoryStore()
	m.Versioned = true
	w := NewWorld(t, seed, nil, m)
	w.Busy = 0
	w.StepBase()
	w.StepBase()
	d := &distant{MemoryStore: m, t: t, ends: map[record.Pos]bool{w.Last(): true}}
	for _, u := range w.Up {
		u.Archive.Store = d
	}
	return w, d
}

// fullJournal returns as many records as the uploader asks for. They all have one size.
type fullJournal struct{ *World }

func (j fullJournal) Records(from, to record.Seq, bytesMax int64) ([]*record.Record, error) {
	return j.Recs[from-1 : min(to, from-1+record.Seq(max(1, bytesMax/int64(len(j.Recs[from-1].Raw)))))], nil
}

// Backlog commits mib MiB of writes, and returns the uploader that has yet to send them.
func Backlog(w *World, mib int) *archive.Uploader {
	data := make([]byte, 1<<20-512)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	for range mib {
		w.Add(record.NewWrite(0, data))
	}
	w.CommitTo(w.Last().Seq)
	w.Up[0].Journal = fullJournal{w}
	return w.Up[0]
}

// OpenView opens a plan as a view.
func OpenView(t *testing.T, p *restore.Plan) *restore.View {
	t.Helper()
	v, err := p.Open(t.Context(), restore.NewViewCache(32<<20, 1<<30))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(v.Close)
	return v
}

// wantContent reads all of a view in random pieces, and checks that its holes are zeroes.
func wantContent(t *testing.T, v *restore.View, want []byte, r *rand.Rand) {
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
