package snapshot

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/journal/record"
)

// fetchPage fetches one page of the newest snapshot that to lacks and from has. It returns false if there is none.
func fetchPage(from, to *Store, limit int64, present func() (record.Seq, bool)) (bool, error) {
	own, theirs := to.Inventory(), from.Inventory().Have
	wanted := slices.Concat(slices.DeleteFunc(own.Have, func(b Snapshot) bool { return !b.Damaged }), own.Missing)
	for _, b := range slices.Backward(wanted) {
		i := slices.IndexFunc(theirs, b.Same)
		if i < 0 {
			continue
		}
		a, ok := to.Incoming()
		var err error
		if !ok || a.Seq != b.Seq {
			if a, err = to.Begin(b, false, present); err != nil {
				return true, err
			}
		}
		d, err := from.Delta(theirs[i], a.Through)
		if err != nil {
			return true, err
		}
		defer d.Close()
		recs, next, err := d.Read(a.Next, limit)
		if err == nil {
			_, err = to.Put(a, recs, next, false)
		}
		return true, err
	}
	return false, nil
}

// Each copy misses the snapshots of a part of the history, and fetches them from the previous copy while it applies
// the rest and loses power.
func TestFetchedSnapshotsKeepContentAndChangesThroughPowerCuts(t *testing.T) {
	fetched := 0
	for range *histories / 4 {
		seed := *oneSeed
		if seed == 0 {
			seed = seeds.Next(t)
		}
		first := &machine{t: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 2)), mem: vfs.NewCrashableMem()}
		first.draw(60 + first.rng.IntN(90))
		first.boot(0)
		first.run()
		second := first.follower()
		third := second.follower()
		for _, m := range []*machine{second, third} {
			m.wantSnapshotsOf(first)
			fetched += len(m.store.snapshots.Layers)
		}
		for _, m := range []*machine{first, second, third} {
			m.off()
		}
		if t.Failed() {
			t.Fatalf("again by: go test ./blockrepl/snapshot -run %s -seed %d", t.Name(), seed)
		}
	}
	if fetched == 0 {
		t.Error("no snapshot was fetched")
	}
}

func (m *machine) follower() *machine {
	to := &machine{t: m.t, seed: m.seed, rng: m.rng, mem: vfs.NewCrashableMem(), steps: m.steps, held: m.held}
	to.mixed = record.Seq(len(to.steps)/3 + to.rng.IntN(len(to.steps)/2))
	reached := to.mixed
	page := func() bool {
		more, err := fetchPage(m.store, to.store, 1+to.rng.Int64N(40<<10), func() (record.Seq, bool) { return to.applied, true })
		if to.must(err); to.rng.IntN(2) == 0 {
			to.store.Tidy(0) // stores the progress
		}
		return more
	}
	to.between = func() {
		if reached = max(reached, to.applied); to.applied == reached {
			page()
		}
	}
	for range 3 {
		to.boot(1 + to.rng.IntN(300))
		to.run()
		to.crash()
	}
	to.boot(0)
	for to.run(); page(); {
	}
	return to
}

// wantSnapshotsOf compares the named snapshots with the model, and the changes between them with those on first.
func (m *machine) wantSnapshotsOf(first *machine) {
	own, theirs := m.store.Inventory(), first.store.Inventory().Have
	if !slices.EqualFunc(own.Have, theirs, Snapshot.Same) || len(own.Missing) > 0 {
		m.t.Errorf("seed %d: the copy has %+v, want %+v", m.seed, own, theirs)
		return
	}
	for i, b := range own.Have {
		v, err := m.store.Look(b)
		m.must(err)
		w, err := first.store.Look(theirs[i])
		m.must(err)
		got := make([]byte, b.Size)
		if m.must(v.ReadAt(got, 0)); !bytes.Equal(got, m.held[b.Seq]) {
			m.t.Errorf("seed %d: snapshot %s has other content", m.seed, b.Name)
		}
		for j := i + 1; j <= len(theirs); j++ {
			var until, theirUntil *Snapshot
			if j < len(theirs) {
				until, theirUntil = &own.Have[j], &theirs[j]
			}
			got, _, err := v.ChangesFrom(0, until, 1000)
			m.must(err)
			want, _, err := w.ChangesFrom(0, theirUntil, 1000)
			if m.must(err); !slices.Equal(got, want) {
				m.t.Errorf("seed %d: changes from %s to %+v are %v, want %v", m.seed, b.Name, until, got, want)
			}
		}
		v.Close()
		w.Close()
	}
}

// twins returns two copies with the snapshots a, b and c, each followed by a write of 64 KiB. The second lacks them.
func twins(t *testing.T) (from, to *rig) {
	from, to = fileRig(t, 1<<20), fileRig(t, 1<<20)
	to.copy = 100
	for _, r := range []*rig{from, to} {
		r.write(0, 1<<20, 1)
		for i, name := range []string{"a", "b", "c"} {
			r.take(name)
			r.write(0, 64<<10, byte(2+i))
		}
	}
	to.copy = 0
	return from, to
}

func (r *rig) fetchAll(from *rig) error {
	for {
		if more, err := fetchPage(from.Store, r.Store, 1<<20, func() (record.Seq, bool) { return r.seq, true }); !more || err != nil {
			return err
		}
	}
}

func TestRemovingTheOldestFetchedSnapshotFreesItsSpace(t *testing.T) {
	from, to := twins(t)
	if err := to.fetchAll(from); err != nil || to.names() != "abc" {
		t.Fatalf("fetched %q: %v", to.names(), err)
	}
	for _, name := range []string{"a", "b", "c"} {
		before := to.Bytes()
		if err := to.Remove(name, to.seq+1); err != nil || to.Bytes() >= before {
			t.Errorf("without %s the past has %d bytes, and had %d: %v", name, to.Bytes(), before, err)
		}
	}
	if to.Bytes() != 0 || !to.Idle() {
		t.Errorf("%d bytes are kept for nothing", to.Bytes())
	}
}

func TestFetchingEvictsNothing(t *testing.T) {
	from, to := twins(t)
	to.take("d")
	from.take("d")
	to.free.Store(10)
	if err := to.fetchAll(from); !errors.Is(err, ErrNoSpace) || to.names() != "d" {
		t.Errorf("has %q after: %v", to.names(), err)
	}
}

func TestListOfAnotherServerRevivesNothing(t *testing.T) {
	from, to := twins(t)
	stale, before := from.Inventory().Have, to.Inventory()
	if err := to.Remove("a", to.seq+1); err != nil {
		t.Fatal(err)
	}
	if ok, err := to.Adopt(stale, nil, before.Edits); ok || err != nil {
		t.Errorf("adopted a list from before a removal: %v", err)
	}
	if ok, err := to.Adopt(nil, []record.Seq{stale[1].Seq}, to.Inventory().Edits); !ok || err != nil {
		t.Fatalf("the end of b was refused: %v", err)
	}
	if _, err := to.Adopt(stale[1:], nil, to.Inventory().Edits); err != nil {
		t.Fatal(err)
	}
	if got := to.Inventory().Missing; len(got) != 1 || got[0].Name != "c" {
		t.Errorf("missing are %+v, want c", got)
	}
}

func TestDamagedSnapshotsAreReplacedByFetchedOnes(t *testing.T) {
	from, to := twins(t)
	if err := to.fetchAll(from); err != nil {
		t.Fatal(err)
	}
	to.suspect(to.Snapshots()[1].Layer, ErrLost)
	to.Tidy(time.Second)
	old := to.Snapshots()
	if !old[0].Damaged || !old[1].Damaged || old[2].Damaged {
		t.Fatalf("after damage to b: %+v", old)
	}
	if err := to.fetchAll(from); err != nil || to.Lacks() {
		t.Fatalf("after the repair: %+v, %v", to.Inventory(), err)
	}
	v, err := to.Look(old[1]) // the entry from before the repair
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	got := make([]byte, 64<<10)
	if err := v.ReadAt(got, 0); err != nil || v.Layer == old[1].Layer || !bytes.Equal(got, bytes.Repeat([]byte{2}, len(got))) {
		t.Errorf("b has other content: %v", err)
	}
}
