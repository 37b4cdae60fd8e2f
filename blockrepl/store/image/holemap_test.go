package image

import (
	"io"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/journal/record"
)

// openAsOnZFS opens or creates an image, and treats its file system as ZFS.
func openAsOnZFS(t *testing.T, path string, size int64) *Image {
	t.Helper()
	im, err := Open(Options{Path: path, Size: size, Create: true, asOnZFS: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = im.Close() })
	return im
}

func TestOpenImageOnZFSNeverSeeks(t *testing.T) {
	const size, position = 8 * holeChunk, 12345
	im := openAsOnZFS(t, filepath.Join(t.TempDir(), "image"), size)
	f := im.osFile().f
	for name, use := range map[string]func() error{
		"Extents":        func() error { _, err := im.Extents(0, size, 10); return err },
		"IsHole":         func() error { _, err := im.IsHole(0, size); return err },
		"IsZero":         func() error { _, err := im.IsZero(0, size); return err },
		"HashBlocks":     func() error { _, err := im.HashBlocks(nil, 0, size, 4096); return err },
		"ReadUnlessHole": func() error { _, err := im.ReadUnlessHole(make([]byte, 4096), 0); return err },
		"SegmentBefore":  func() error { _, _, err := im.SegmentBefore(0, size); return err },
		"ZeroAll":        func() error { return im.ZeroAll(t.Context(), nil) },
	} {
		if err := im.Apply([]Change{{Kind: record.KindWrite, Off: holeChunk, Len: 1, Data: []byte{1}}}); err != nil {
			t.Fatal(err)
		}
		if _, err := f.Seek(position, io.SeekStart); err != nil { // a seek that finds data moves it
			t.Fatal(err)
		}
		if err := use(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if at, err := f.Seek(0, io.SeekCurrent); at != position || err != nil {
			t.Errorf("%s moved the file position to %d, %v", name, at, err)
		}
	}
}

func TestHoleMapFollowsChangesAndReopening(t *testing.T) {
	const chunks = 150 // more than two words
	const size = chunks*holeChunk - 4096
	seed := seeds.Next(t)
	t.Log("seed", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	path := filepath.Join(t.TempDir(), "image")
	im := openAsOnZFS(t, path, size)
	want := make([]bool, chunks) // the chunk has data, in its middle
	for round := range 60 {
		var group []Change
		for range 1 + rng.IntN(8) {
			lo := rng.Int64N(chunks)
			hi := min(chunks, lo+1+rng.Int64N(70))
			switch rng.IntN(8) {
			case 0:
				group = append(group, Change{Kind: record.KindTrim, Off: lo * holeChunk, Len: min(size, hi*holeChunk) - lo*holeChunk})
				clear(want[lo:hi])
			case 1: // misses the data
				group = append(group, Change{Kind: record.KindTrim, Off: lo * holeChunk, Len: holeChunk / 4})
			default:
				group = append(group, Change{Kind: record.KindWrite, Off: lo*holeChunk + holeChunk/2, Len: 1, Data: []byte{1}})
				want[lo] = true
			}
		}
		if err := im.Apply(group); err != nil {
			t.Fatal(err)
		}
		reopened := round == 59
		if reopened {
			if err := im.Close(); err != nil {
				t.Fatal(err)
			}
			im = openAsOnZFS(t, path, size)
		}
		segments, err := im.Extents(0, size, chunks)
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range segments {
			// After Open, the map has as much data as the file system reports, which may be more.
			if slices.Contains(want[s.Lo/holeChunk:chunksIn(s.Hi)], s.Hole) && (s.Hole || !reopened) {
				t.Fatalf("round %d: got %+v, want data in the chunks %v", round, s, want)
			}
		}
	}
}

func TestHoleMapCountsTheUnknownAsData(t *testing.T) {
	const size = 64 * holeChunk
	m := loadHoleMap(openAsOnZFS(t, filepath.Join(t.TempDir(), "image"), size).osFile(), 0)
	m.record([]Change{{Kind: record.KindTrim, Len: size}}, size, false)
	if to, hole := m.segment(0, 2*size); to != size || hole {
		t.Errorf("no time to load, then a failed trim: hole %t up to %d, want data up to %d", hole, to, size)
	}
}
