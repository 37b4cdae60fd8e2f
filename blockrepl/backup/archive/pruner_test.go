package archive

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

const oneDay = 24 * time.Hour

// age makes all objects older.
func (m *memoryStore) age(by time.Duration) {
	for name, at := range m.time {
		m.time[name] = at.Add(-by)
	}
}

// prunable is an archive with five daily bases, each of which has replaced all data.
type prunable struct {
	*world
	m     *memoryStore
	a     *Archive
	bases []*Base
}

func newPrunable(t *testing.T) *prunable {
	m := newMemoryStore()
	w := newWorld(t, 5, nil, addOnly{m})
	w.busy = 0
	w.version1 = true // without layers, so that each base has chunks of its own
	p := &prunable{world: w, m: m, a: &Archive{Store: m, Volume: volumeID}}
	for range 5 {
		w.put(0, blockBytes)
		w.put(0, blockBytes)
		p.bases = append(p.bases, w.nextBase(Keep{}))
		p.describe()
		m.age(oneDay)
	}
	return p
}

func (p *prunable) describe(snapshots ...Snapshot) {
	p.t.Helper()
	_, err := p.a.Describe(p.t.Context(), func(*Description) *Description {
		return &Description{Cluster: "lab", Name: "vol0", Size: p.size, Snapshots: snapshots}
	})
	if err != nil {
		p.t.Fatal(err)
	}
}

// prune keeps two and a half days, for which the third base is needed.
func (p *prunable) prune(dryRun bool) Pruned {
	p.t.Helper()
	c, err := ReadCatalog(p.t.Context(), p.m, nil)
	if err != nil {
		p.t.Fatal(err)
	}
	return (&Pruner{Store: p.m, Age: 5 * oneDay / 2, DryRun: dryRun}).Prune(p.t.Context(), c.Entries)[0]
}

func (p *prunable) wantRestorable(number record.Seq) {
	p.t.Helper()
	plan, err := p.a.Plan(p.t.Context(), through(number))
	if got := restored(p.t, plan, err); !bytes.Equal(got[:blockBytes], p.at(number)[:blockBytes]) {
		p.t.Errorf("number %d has another content", number)
	}
}

func TestPrunerDeletesWhatHasExpiredAndNoMore(t *testing.T) {
	p := newPrunable(t)
	before := maps.Clone(p.m.list)
	planned := p.prune(true)
	if !maps.EqualFunc(before, p.m.list, bytes.Equal) {
		t.Error("the dry run has changed the archive")
	}
	if done := p.prune(false); done != planned || done.Err != nil || done.Bases != 2 || len(before)-len(p.m.list) != done.Objects {
		t.Errorf("got %+v after the plan %+v, and %d objects fewer; want two bases", done, planned, len(before)-len(p.m.list))
	}
	if c, err := p.a.Verify(t.Context(), true, func(int, int) {}); err != nil || c.Bases != 3 || len(c.Damage) > 0 {
		t.Errorf("verify: got %+v, %v", c, err)
	}
	for name := range p.m.list {
		if strings.Contains(name, locksDir) || name == p.a.chunkName(p.bases[0].chunks[0].sum) {
			t.Errorf("%s is left", name)
		}
	}
	p.wantRestorable(p.bases[2].At.Seq)
	p.wantRestorable(p.commit)
}

func TestPrunerIsNotFooledByAThief(t *testing.T) {
	spoil := func(p *prunable, name string) { _ = p.m.Put(t.Context(), name, []byte("pay"), false) }
	for name, c := range map[string]struct {
		attack  func(p *prunable)
		deleted int // bases
		suspect bool
	}{
		"adds empty bases that are dated long ago": {deleted: 2, attack: func(p *prunable) {
			for i := range int64(5) {
				_ = p.a.PutBase(t.Context(), &Base{BaseName: BaseName{At: p.last(), From: p.last(), Time: i}, Version: 1, Size: p.size})
			}
		}},
		"empties the base that must stay": {deleted: 1, attack: func(p *prunable) {
			_ = p.a.PutBase(t.Context(), &Base{BaseName: p.bases[2].BaseName, Version: 1, Size: p.size})
		}},
		"spoils its chunk":       {suspect: true, attack: func(p *prunable) { spoil(p, p.a.chunkName(p.bases[2].chunks[0].sum)) }},
		"deletes its chunk":      {suspect: true, attack: func(p *prunable) { delete(p.m.list, p.a.chunkName(p.bases[2].chunks[0].sum)) }},
		"spoils a later base":    {suspect: true, attack: func(p *prunable) { spoil(p, join(p.a.dir(basesDir), p.bases[4].name())) }},
		"spoils the description": {suspect: true, attack: func(p *prunable) { spoil(p, p.a.descriptionName()) }},
	} {
		p := newPrunable(t)
		c.attack(p)
		r := p.prune(false)
		if r.Bases != c.deleted || errors.Is(r.Err, ErrSuspect) != c.suspect || !c.suspect && r.Err != nil {
			t.Errorf("the thief %s: got %+v, want %d bases deleted", name, r, c.deleted)
		}
		p.wantRestorable(p.bases[c.deleted].At.Seq)
	}
}

func TestPrunerKeepsASnapshotThatTheDescriptionHasJustLost(t *testing.T) {
	p := newPrunable(t)
	s := Snapshot{Name: "monday", Number: p.bases[0].At.Seq + 1, Time: noon, Size: p.size}
	p.describe(s)
	for step, listed := range [][]Snapshot{{s}, nil, {s}, nil, nil} { // a thief drops it, the servers list it again, and it is removed
		p.describe(listed...)
		if r := p.prune(false); r.Err != nil || r.Bases != 0 || r.Spared == 0 {
			t.Fatalf("step %d: got %+v, want that the old bases are spared", step, r)
		}
		p.wantRestorable(s.Number)
		p.m.age(2 * oneDay)
	}
	if r := p.prune(false); r.Err != nil || r.Bases != 4 {
		t.Errorf("got %+v, want that all but the last base go", r)
	}
	if pins, _ := listObjects(t.Context(), p.m, p.a.dir(pinsDir)); len(pins) > 0 {
		t.Errorf("pins are left: %v", pins)
	}
}

func TestPrunerWaitsForABaseAndSparesARestore(t *testing.T) {
	p := newPrunable(t)
	lock, err := p.a.Lock(t.Context(), "a")
	if r := p.prune(false); err != nil || !errors.Is(r.Err, ErrLocked) || r.Bases != 0 {
		t.Fatalf("beside a base: got %+v, %v", r, err)
	}
	plan, err := p.a.Plan(t.Context(), through(p.bases[1].At.Seq))
	if err := errors.Join(err, lock.Release(t.Context())); err != nil {
		t.Fatal(err)
	}
	pin := p.pin(plan)
	if r := p.prune(false); r.Err != nil || r.Bases != 1 || r.Spared != 1 {
		t.Errorf("beside a restore: got %+v", r)
	}
	restored(t, plan, nil)
	pin.Release()
	if r := p.prune(false); r.Err != nil || r.Bases != 1 {
		t.Errorf("after the restore: got %+v", r)
	}
}

// Never change these names, because every later release must understand them.
func TestStoredPinsAndNotesKeepTheirNames(t *testing.T) {
	now := time.Unix(2e9, 0)
	pins := []Object{
		{Name: "0000000000000007-00000000000000ff.restore", Time: now},
		{Name: "0000000000000008-0000000000000001.listed"},
		{Name: "0000000000000009-0000000000000002.gone"},
		{Name: "000000000000000a-00000000000000ff.released", Time: now},
		{Name: "000000000000000a-00000000000000ff.restore", Time: now},
	}
	got := judgePins(pins, nil, nil, now.Add(-oneDay))
	readers, _ := splitReaderPins(pins, now)
	if !slices.Equal(readers, pins[:1]) || !slices.Equal(got.snapshots, []BaseName{Snapshot{Number: 8, Time: time.Unix(0, 1)}.baseName()}) ||
		!slices.Equal(got.add, []string{"0000000000000008-0000000000000001.gone"}) || !slices.Contains(got.drop, pins[2].Name) {
		t.Errorf("got %+v", got)
	}
	if name := join(retainedDir, retainedName(now, allRetained)); name != "retained/0000000077359400.all" {
		t.Errorf("got %s", name)
	}
}
