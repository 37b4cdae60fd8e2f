package datadir

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/journal/record"
	"pgregory.net/rapid"
)

func encodeHighWater(gen uint64, byVol map[record.VolumeID]HighWaterMark) []byte {
	return appendHighWater(nil, gen, sortedVolumes(byVol), byVol)
}

func TestHighWaterMarksRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		byVol := map[record.VolumeID]HighWaterMark{}
		for range rapid.IntRange(0, 20).Draw(t, "volumes") {
			var v record.VolumeID
			copy(v[:], rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "volume"))
			byVol[v] = HighWaterMark{
				Durable:   record.Pos{Seq: record.Seq(rapid.Uint64().Draw(t, "seq")), Sum: rapid.Uint64().Draw(t, "sum")},
				Following: record.Epoch{Counter: rapid.Uint64().Draw(t, "following"), Server: record.MustServerID("a")},
				Promised:  record.Epoch{Counter: rapid.Uint64().Draw(t, "promised"), Server: record.MustServerID("b")},
			}
		}
		gen := rapid.Uint64().Draw(t, "gen")
		b := encodeHighWater(gen, byVol)
		gotGen, got, ok := decodeHighWater(append(b, make([]byte, 100)...))
		if !ok || gotGen != gen || len(got) != len(byVol) {
			t.Fatalf("decode: %v, generation %d, %d entries", ok, gotGen, len(got))
		}
		for v, k := range byVol {
			if got[v] != k {
				t.Fatalf("volume %s: got %+v, want %+v", v, got[v], k)
			}
		}
		b[rapid.IntRange(0, len(b)-1).Draw(t, "byte")] ^= 1 << rapid.IntRange(0, 7).Draw(t, "bit")
		if _, _, ok := decodeHighWater(b); ok {
			t.Fatal("a flipped bit was not found")
		}
	})
}

func FuzzDecodeHighWater(f *testing.F) {
	f.Add(encodeHighWater(1, map[record.VolumeID]HighWaterMark{{1}: {Durable: record.Pos{Seq: 7, Sum: 8}}}))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		gen, byVol, ok := decodeHighWater(b)
		if !ok {
			return
		}
		again, same, ok := decodeHighWater(encodeHighWater(gen, byVol))
		if !ok || again != gen || len(same) != len(byVol) {
			t.Fatalf("decoded marks do not survive a round trip")
		}
	})
}

func TestHighWaterMarksDetectJournalLoss(t *testing.T) {
	e := func(n uint64) record.Epoch { return record.Epoch{Counter: n, Server: record.MustServerID("a")} }
	k := HighWaterMark{Durable: record.Pos{Seq: 10, Sum: 100}, Following: e(3), Promised: e(4)}
	sum := func(record.Seq) (uint64, bool) { return 100, true }
	for _, c := range []struct {
		name string
		hard saved.Hard
		last record.Seq
		sum  uint64
		want string
	}{
		{"as remembered", saved.Hard{Following: e(3), Promised: e(4)}, 10, 100, ""},
		{"more than remembered", saved.Hard{Following: e(3), Promised: e(5)}, 12, 100, ""},
		{"shorter", saved.Hard{Following: e(3), Promised: e(4)}, 9, 100, "ends at record number 9"},
		{"another sum", saved.Hard{Following: e(3), Promised: e(4)}, 10, 101, "has checksum"},
		{"cut by a newer epoch", saved.Hard{Following: e(5), Promised: e(5)}, 7, 100, ""},
		{"an older epoch", saved.Hard{Following: e(2), Promised: e(4)}, 20, 100, "follows epoch (a master's term) 2.a"},
		{"a lost promise", saved.Hard{Following: e(3), Promised: e(3)}, 10, 100, "promised epoch (a master's term) 3.a"},
		{"resyncing", saved.Hard{Following: e(3), Promised: e(4), Resync: &saved.Resync{}}, 5, 100, ""},
	} {
		sum = func(record.Seq) (uint64, bool) { return c.sum, true }
		got := k.describeLoss(&c.hard, record.Pos{Seq: c.last}, sum)
		if (c.want == "") != (got == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
	if got := (HighWaterMark{}).describeLoss(&saved.Hard{}, record.Pos{}, sum); got != "" {
		t.Errorf("no mark: got %q", got)
	}
}

// tornFile fails a write after it has destroyed the old content.
type tornFile struct {
	File
	fail bool
}

func (f *tornFile) WriteAt(p []byte, off int64) (int, error) {
	if f.fail {
		_, err := f.File.WriteAt(make([]byte, len(p)), off)
		return 0, errors.Join(syscall.EIO, err)
	}
	return f.File.WriteAt(p, off)
}

// A write that failed may have torn its slot. The other slot is the only one that is
// left, so the next write must not go there.
func TestFailedWriteOfHighWaterMarksLeavesTheOtherSlot(t *testing.T) {
	o := &Options{Dir: t.TempDir(), Files: OSFiles{}, Logger: slog.New(slog.DiscardHandler)}
	m, err := openHighWater(o)
	if err != nil {
		t.Fatal(err)
	}
	vol := record.VolumeID{1}
	k := HighWaterMark{Durable: record.Pos{Seq: 7, Sum: 8}}
	m.Set(vol, k, false)
	if err := m.Write(); err != nil {
		t.Fatal(err)
	}
	torn := &tornFile{File: m.file, fail: true}
	m.file = torn
	m.Set(vol, HighWaterMark{Durable: record.Pos{Seq: 9, Sum: 9}}, false)
	for range 3 {
		if err := m.Write(); !errors.Is(err, syscall.EIO) {
			t.Fatalf("write: %v, want EIO", err)
		}
		again, err := openHighWater(o)
		if err != nil {
			t.Fatal(err)
		}
		if got := again.Get(vol); got != k {
			t.Errorf("after a failed write the marks are %+v, want %+v", got, k)
		}
		if err := again.close(); err != nil {
			t.Error(err)
		}
	}
	torn.fail = false
	if err := m.Write(); err != nil {
		t.Fatal(err)
	}
	if again, err := openHighWater(o); err != nil || again.Get(vol).Durable.Seq != 9 {
		t.Errorf("marks that were written at last: %+v, %v", again.Get(vol), err)
	} else if err := again.close(); err != nil {
		t.Error(err)
	}
	if err := m.close(); err != nil {
		t.Error(err)
	}
}

// The high-water file has space for a thousand volumes, and nothing took out those that the
// configuration no longer names. From the thousand and first on it lost high-water marks by the
// order of their ids, without a word: also those of volumes in use.
func TestHighWaterMarksOfRemovedVolumesAreEvicted(t *testing.T) {
	o := Options{Dir: t.TempDir(), Files: OSFiles{}, Logger: slog.New(slog.DiscardHandler)}
	m, err := openHighWater(&o)
	if err != nil {
		t.Fatal(err)
	}
	again := func() {
		t.Helper()
		if err := errors.Join(m.Write(), m.close()); err != nil {
			t.Fatal(err)
		}
		if m, err = openHighWater(&o); err != nil {
			t.Fatal(err)
		}
	}
	nth := func(i uint32) (v record.VolumeID) {
		binary.BigEndian.PutUint32(v[:], i)
		return v
	}
	live := record.VolumeID{0xff}
	k := HighWaterMark{Durable: record.Pos{Seq: 7, Sum: 8}}
	for i := range uint32(VolumesMax) { // one after the other, over the years
		m.Set(nth(i+1), k, false)
	}
	m.Set(live, k, false)
	again()
	if got := m.Get(live); got != k {
		t.Errorf("the mark of the volume in use is %+v, want %+v", got, k)
	}
	// The volumes of a server that has just started are those that were asked for.
	idle := nth(2)
	if got := m.Get(idle); got != k {
		t.Fatalf("the mark of the oldest that fits is %+v, want %+v", got, k)
	}
	m.Set(nth(VolumesMax+1), k, false)
	again()
	defer func() {
		if err := m.close(); err != nil {
			t.Error(err)
		}
	}()
	for v, want := range map[record.VolumeID]HighWaterMark{idle: k, live: k, nth(VolumesMax + 1): k, nth(1): {}, nth(3): {}, nth(4): k} {
		if got := m.Get(v); got != want {
			t.Errorf("the mark of %v is %+v, want %+v", v, got, want)
		}
	}
}

func TestMarksOfOldContentsYieldToThoseOfVolumes(t *testing.T) {
	m, err := openHighWater(&Options{Dir: t.TempDir(), Files: OSFiles{}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer m.close()
	k := HighWaterMark{Durable: record.Pos{Seq: 7, Sum: 8}}
	var ids []record.VolumeID
	for i := range VolumesMax - 1 {
		ids = append(ids, record.VolumeID{1, byte(i), byte(i >> 8)})
		m.Set(ids[i], k, false)
		m.SetSnapshotLog(ids[i], record.Pos{Seq: 1})
	}
	if err := m.Write(); err != nil {
		t.Fatal(err)
	}
	var pasts record.Seq
	for _, id := range ids {
		if got := m.Get(id); got != k {
			t.Fatalf("the mark of %v is %+v", id, got)
		}
		pasts += m.SnapshotLog(id)
	}
	if pasts != 1 {
		t.Errorf("%d marks of old contents are left, and one fits", pasts)
	}
}
