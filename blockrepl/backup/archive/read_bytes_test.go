package archive

import (
	"crypto/rand"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: every log segment counted as ChunkBytes.
func TestRestoreReadsNoMoreThanAnnounced(t *testing.T) {
	store := &metered{Store: newMemoryStore()}
	a := &Archive{Store: store, Volume: volumeID}
	small(t, a)
	p, err := a.PlanNewest(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var recs []*record.Record
	at := p.End.Pos
	for range 5 * ChunkBytes / 1024 {
		content := make([]byte, 1024)
		rand.Read(content) // only so that it cannot be compressed
		r := record.NewWrite(0, content)
		r.Volume, r.Origin = a.Volume, record.MustServerID("a")
		r.Seal(record.Epoch{Counter: 1, Server: r.Origin}, at, p.End.Time)
		at = r.Pos()
		recs = append(recs, r)
	}
	if _, err := a.PutRecords(t.Context(), p.End.Pos, recs); err != nil {
		t.Fatal(err)
	}
	if p, err = a.PlanNewest(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.read = nil
	store.bytes.Store(0)
	restored(t, p, nil)
	if read := store.bytes.Load(); read < 5*ChunkBytes || read > p.ReadBytes() || p.ReadBytes() > 2*read {
		t.Errorf("read %d bytes, and announced %d", read, p.ReadBytes())
	}
}

func TestOverlappingLayersAreAnnouncedWhole(t *testing.T) {
	p := &Plan{Base: &Base{Size: 1 << 30, Layers: []layer{{Data: 1 << 30}, {Data: 1 << 29}}}}
	if got := p.ReadBytes(); got <= 3<<29 {
		t.Errorf("got %d bytes, want more than the data of both layers", got)
	}
}
