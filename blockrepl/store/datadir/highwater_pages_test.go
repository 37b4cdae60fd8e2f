package datadir

import (
	"log/slog"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// countedFile counts the bytes that are written.
type countedFile struct {
	File
	written int
}

func (f *countedFile) WriteAt(p []byte, off int64) (int, error) {
	f.written += len(p)
	return f.File.WriteAt(p, off)
}

func TestChangeOfOneMarkWritesAFewPages(t *testing.T) {
	const seed = 1
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	o := &Options{Dir: t.TempDir(), Files: OSFiles{}, Logger: slog.New(slog.DiscardHandler)}
	m, err := openHighWater(o)
	if err != nil {
		t.Fatal(err)
	}
	defer m.close()
	file := &countedFile{File: m.file}
	m.file = file
	id := func(i int) record.VolumeID { return record.VolumeID{byte(i), byte(i >> 8), 1} }
	for i := range VolumesMax - 20 {
		m.Set(id(i), HighWaterMark{Durable: record.Pos{Seq: 1}}, false)
	}
	for round := range 40 {
		if v := id(r.IntN(VolumesMax)); r.IntN(3) == 0 {
			m.Drop(v)
		} else {
			m.Set(v, HighWaterMark{Durable: record.Pos{Seq: record.Seq(2 + round)}}, false)
		}
		m.touchLocked()
		file.written = 0
		if err := m.Write(); err != nil {
			t.Fatal(err)
		}
		// A slot lacks the last two changes, and has a head and a checksum.
		if round >= 2 && file.written > 4*highWaterPage {
			t.Errorf("round %d writes %d bytes, want four pages at most", round, file.written)
		}
		again, err := openHighWater(o)
		if err != nil {
			t.Fatal(err)
		}
		if again.close(); again.gen != m.gen || !maps.Equal(again.byVol, m.byVol) {
			t.Fatalf("round %d: the file has generation %d with %d marks, want %d with %d", round, again.gen, len(again.byVol), m.gen, len(m.byVol))
		}
	}
}
