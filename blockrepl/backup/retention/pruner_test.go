package retention_test

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
)

func TestPrunerDeletesWhatHasExpiredAndNoMore(t *testing.T) {
	p := modeltest.NewPrunable(t)
	before := maps.Clone(p.Memory.Objects)
	planned := p.Prune(true)
	if !maps.EqualFunc(before, p.Memory.Objects, bytes.Equal) {
		t.Error("the dry run has changed the archive")
	}
	if done := p.Prune(false); done != planned || done.Err != nil || done.Bases != 2 || len(before)-len(p.Memory.Objects) != done.Objects {
		t.Errorf("got %+v after the plan %+v, and %d objects fewer; want two bases", done, planned, len(before)-len(p.Memory.Objects))
	}
	if c, err := restore.Verify(t.Context(), p.Archive, true, func(int, int) {}); err != nil || c.Bases != 3 || len(c.Damage) > 0 {
		t.Errorf("verify: got %+v, %v", c, err)
	}
	for name := range p.Memory.Objects {
		if strings.Contains(name, objstore.LocksDir) || name == p.Archive.ChunkName(p.Bases[0].Chunks[0].Sum) {
			t.Errorf("%s is left", name)
		}
	}
	p.WantRestorable(p.Bases[2].At.Seq)
	p.WantRestorable(p.Commit)
}

func TestPrunerIsNotFooledByAThief(t *testing.T) {
	spoil := func(p *modeltest.Prunable, name string) { _ = p.Memory.Put(t.Context(), name, []byte("pay"), false) }
	for name, c := range map[string]struct {
		attack  func(p *modeltest.Prunable)
		deleted int // bases
		suspect bool
	}{
		"adds empty bases that are dated long ago": {deleted: 2, attack: func(p *modeltest.Prunable) {
			for i := range int64(5) {
				_ = p.Archive.PutBase(t.Context(), &archive.Base{BaseName: archive.BaseName{At: p.Last(), From: p.Last(), Time: i}, Version: 1, Size: p.VolumeSize})
			}
		}},
		"empties the base that must stay": {deleted: 1, attack: func(p *modeltest.Prunable) {
			_ = p.Archive.PutBase(t.Context(), &archive.Base{BaseName: p.Bases[2].BaseName, Version: 1, Size: p.VolumeSize})
		}},
		"spoils its chunk":  {suspect: true, attack: func(p *modeltest.Prunable) { spoil(p, p.Archive.ChunkName(p.Bases[2].Chunks[0].Sum)) }},
		"deletes its chunk": {suspect: true, attack: func(p *modeltest.Prunable) { delete(p.Memory.Objects, p.Archive.ChunkName(p.Bases[2].Chunks[0].Sum)) }},
		"spoils a later base": {suspect: true, attack: func(p *modeltest.Prunable) {
			spoil(p, objstore.Join(p.Archive.Dir(objstore.BasesDir), p.Bases[4].ObjectName()))
		}},
		"spoils the description": {suspect: true, attack: func(p *modeltest.Prunable) { spoil(p, p.Archive.DescriptionName()) }},
	} {
		p := modeltest.NewPrunable(t)
		c.attack(p)
		r := p.Prune(false)
		if r.Bases != c.deleted || errors.Is(r.Err, retention.ErrSuspect) != c.suspect || !c.suspect && r.Err != nil {
			t.Errorf("the thief %s: got %+v, want %d bases deleted", name, r, c.deleted)
		}
		p.WantRestorable(p.Bases[c.deleted].At.Seq)
	}
}

func TestPrunerKeepsASnapshotThatTheDescriptionHasJustLost(t *testing.T) {
	p := modeltest.NewPrunable(t)
	s := archive.Snapshot{Name: "monday", Number: p.Bases[0].At.Seq + 1, Time: modeltest.Noon, Size: p.VolumeSize}
	p.Describe(s)
	for step, listed := range [][]archive.Snapshot{{s}, nil, {s}, nil, nil} { // a thief drops it, the servers list it again, and it is removed
		p.Describe(listed...)
		if r := p.Prune(false); r.Err != nil || r.Bases != 0 || r.Spared == 0 {
			t.Fatalf("step %d: got %+v, want that the old bases are spared", step, r)
		}
		p.WantRestorable(s.Number)
		p.Memory.Age(2 * modeltest.OneDay)
	}
	if r := p.Prune(false); r.Err != nil || r.Bases != 4 {
		t.Errorf("got %+v, want that all but the last base go", r)
	}
	if pins, _ := objstore.ListObjects(t.Context(), p.Memory, p.Archive.Dir(objstore.PinsDir)); len(pins) > 0 {
		t.Errorf("pins are left: %v", pins)
	}
}

func TestPrunerWaitsForABaseAndSparesARestore(t *testing.T) {
	p := modeltest.NewPrunable(t)
	lock, err := p.Archive.Lock(t.Context(), "a")
	if r := p.Prune(false); err != nil || !errors.Is(r.Err, archive.ErrLocked) || r.Bases != 0 {
		t.Fatalf("beside a base: got %+v, %v", r, err)
	}
	plan, err := restore.NewPlan(t.Context(), p.Archive, modeltest.Through(p.Bases[1].At.Seq))
	if err := errors.Join(err, lock.Release(t.Context())); err != nil {
		t.Fatal(err)
	}
	pin := pin(p, plan)
	if r := p.Prune(false); r.Err != nil || r.Bases != 1 || r.Spared != 1 {
		t.Errorf("beside a restore: got %+v", r)
	}
	modeltest.Restored(t, plan, nil)
	pin.Release()
	if r := p.Prune(false); r.Err != nil || r.Bases != 1 {
		t.Errorf("after the restore: got %+v", r)
	}
}

// Never change these names, because every later release must understand them.
func TestStoredPinsAndNotesKeepTheirNames(t *testing.T) {
	now := time.Unix(2e9, 0)
	pins := []objstore.Object{
		{Name: "0000000000000007-00000000000000ff.restore", Time: now},
		{Name: "0000000000000008-0000000000000001.listed"},
		{Name: "0000000000000009-0000000000000002.gone"},
		{Name: "000000000000000a-00000000000000ff.released", Time: now},
		{Name: "000000000000000a-00000000000000ff.restore", Time: now},
	}
	got := retention.JudgePins(pins, nil, nil, now.Add(-modeltest.OneDay))
	readers, _ := archive.SplitReaderPins(pins, now)
	if !slices.Equal(readers, pins[:1]) || !slices.Equal(got.Snapshots(), []archive.Snapshot{{Number: 8, Time: time.Unix(0, 1)}}) ||
		!slices.Equal(got.Add(), []string{"0000000000000008-0000000000000001.gone"}) || !slices.Contains(got.Drop(), pins[2].Name) {
		t.Errorf("got %+v", got)
	}
	if name := objstore.Join(objstore.RetainedDir, retention.RetainedName(now, retention.AllRetained)); name != "retained/0000000077359400.all" {
		t.Errorf("got %s", name)
	}
}

// Bug: a note that a thief had stored ahead of a forgery made the forgery count as settled.
func TestOnlyTheStoresTimeDatesABase(t *testing.T) {
	p := modeltest.NewPrunable(t)
	ctx, name := t.Context(), p.Archive.BasePath(p.Bases[4].BaseName)
	content := p.Memory.Objects[name]
	p.Must(nil, p.Archive.PutNote(ctx, objstore.PinsDir, fmt.Sprintf("%s.%x.held", p.Bases[4].ObjectName(), sha256.Sum256(content)), true))
	p.Memory.Age(4 * modeltest.OneDay)
	p.Must(nil, p.Memory.Put(ctx, name, content, false))
	if r := p.Prune(false); r.Err != nil || r.Bases != 3 {
		t.Errorf("got %+v, want that the base before the new object stays", r)
	}
}

// Bug: only the servers stopped pruning while the archive had two branches.
func TestPrunerWaitsWhileAForkIsOpen(t *testing.T) {
	for forked, want := range map[bool]int{false: 2, true: 0} {
		p := modeltest.NewPrunable(t)
		h, err := p.Archive.Manifest(t.Context())
		p.Must(h, err)
		h.Forked = forked
		object, err := p.Archive.SealManifest(h)
		p.Must(object, err)
		p.Must(nil, p.Memory.Put(t.Context(), p.Archive.ManifestName(), object, false))
		if r := p.Prune(false); r.Err != nil || r.Bases != want || p.HasOldest() != forked {
			t.Errorf("forked: %t; got %+v, want %d bases deleted", forked, r, want)
		}
	}
}
