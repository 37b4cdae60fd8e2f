package modeltest

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/journal/record"
)

// InPrunable runs a test in virtual time.
func InPrunable(t *testing.T, test func(*testing.T, *Prunable)) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(Noon.Add(30 * OneDay))) // until after the times of the records
		test(t, NewPrunable(t))
	})
}

// Prunable is an archive with five daily bases, each of which has replaced all data.
type Prunable struct {
	*World
	Memory  *storetest.MemoryStore
	Archive *archive.Archive
	Bases   []*archive.Base
}

// NewPrunable stores five bases, a day apart.
func NewPrunable(t *testing.T) *Prunable {
	m := storetest.NewMemoryStore()
	w := NewWorld(t, 5, nil, storetest.AddOnly{Store: m})
	w.Busy = 0
	w.Version1 = true // without layers, so that each base has chunks of its own
	p := &Prunable{World: w, Memory: m, Archive: &archive.Archive{Store: m, Volume: VolumeID}}
	for range 5 {
		w.Put(0, archive.BlockBytes)
		w.Put(0, archive.BlockBytes)
		p.Bases = append(p.Bases, w.NextBase(retention.Keep{}))
		p.Describe()
		m.Age(OneDay)
	}
	return p
}

// Describe stores a description with these snapshots.
func (p *Prunable) Describe(snapshots ...archive.Snapshot) {
	p.T.Helper()
	Describe(p.T, p.Archive, archive.Description{Cluster: "lab", Name: "vol0", Size: p.VolumeSize, Snapshots: snapshots})
}

// Prune keeps two and a half days, for which the third base is needed.
func (p *Prunable) Prune(dryRun bool) retention.Pruned {
	p.T.Helper()
	c, err := inventory.ReadCatalog(p.T.Context(), p.Memory, nil)
	if err != nil {
		p.T.Fatal(err)
	}
	return (&retention.Pruner{Store: p.Memory, Age: 5 * OneDay / 2, DryRun: dryRun}).Prune(p.T.Context(), c.Entries)[0]
}

// WantRestorable fails unless the archive restores the volume's content at the number.
func (p *Prunable) WantRestorable(number record.Seq) {
	p.T.Helper()
	plan, err := restore.NewPlan(p.T.Context(), p.Archive, Through(number))
	if got := Restored(p.T, plan, err); !bytes.Equal(got[:archive.BlockBytes], p.At(number)[:archive.BlockBytes]) {
		p.T.Errorf("number %d has another content", number)
	}
}

// Must fails on an error.
func (p *Prunable) Must(_ any, err error) {
	p.T.Helper()
	if err != nil {
		p.T.Fatal(err)
	}
}

// HasOldest reports whether the chunk of the oldest base is still stored.
func (p *Prunable) HasOldest() bool {
	return p.Memory.Objects[p.Archive.ChunkName(p.Bases[0].Chunks[0].Sum)] != nil
}
