package modeltest

import (
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
)

// PutBaseOfVersion1 stores an image in whole chunks, as release 0.4.0 did, and publishes b with their list.
func PutBaseOfVersion1(t *testing.T, a *archive.Archive, b *archive.Base, image []byte) {
	t.Helper()
	b.Version, b.Size = 1, int64(len(image))
	for i, chunk := range slices.Collect(slices.Chunk(image, archive.ChunkBytes)) {
		if !slices.ContainsFunc(chunk, func(b byte) bool { return b != 0 }) {
			continue
		}
		c := archive.Chunk{Index: int64(i), Sum: a.Key.Sum(chunk)}
		if err := a.PutChunk(t.Context(), c.Sum, chunk, false, func() {}); err != nil {
			t.Fatal(err)
		}
		b.Chunks = append(b.Chunks, c)
	}
	if err := a.PutBase(t.Context(), b); err != nil {
		t.Fatal(err)
	}
}

// baseOfVersion1 stores the committed state, with which the archive ends. No fault of the store interferes.
func (w *World) baseOfVersion1(end archive.TimedPos) *archive.Base {
	w.T.Helper()
	a := *w.Up[0].Archive
	a.Store = w.Store.Store
	b := &archive.Base{BaseName: archive.BaseName{At: end.Pos, From: end.Pos, Time: end.Time}, Name: "vol0", Epoch: w.Recs[end.Seq-1].Epoch}
	PutBaseOfVersion1(w.T, &a, b, w.Image)
	return b
}
