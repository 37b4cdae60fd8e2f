package restore_test

import (
	"crypto/rand"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: every log segment counted as ChunkBytes.
func TestRestoreReadsNoMoreThanAnnounced(t *testing.T) {
	store := &storetest.MeteredStore{MemoryStore: storetest.NewMemoryStore()}
	a := &archive.Archive{Store: store, Volume: modeltest.VolumeID}
	modeltest.Small(t, a)
	p, err := restore.PlanNewest(t.Context(), a)
	if err != nil {
		t.Fatal(err)
	}
	var recs []*record.Record
	at := p.End.Pos
	for range 5 * archive.ChunkBytes / 1024 {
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
	if p, err = restore.PlanNewest(t.Context(), a); err != nil {
		t.Fatal(err)
	}
	p.SetRead(nil)
	store.Downloaded.Store(0)
	modeltest.Restored(t, p, nil)
	if read := store.Downloaded.Load(); read < 5*archive.ChunkBytes || read > p.ReadBytes() || p.ReadBytes() > 2*read {
		t.Errorf("read %d bytes, and announced %d", read, p.ReadBytes())
	}
}

func TestOverlappingLayersAreAnnouncedWhole(t *testing.T) {
	p := &restore.Plan{Base: &archive.Base{Size: 1 << 30, Layers: []archive.Layer{{Data: 1 << 30}, {Data: 1 << 29}}}}
	if got := p.ReadBytes(); got <= 3<<29 {
		t.Errorf("got %d bytes, want more than the data of both layers", got)
	}
}
