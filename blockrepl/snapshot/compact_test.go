package snapshot

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// writeNoise writes bytes that do not compress, and returns them.
func (r *rig) writeNoise(off int64, n int) []byte {
	data := make([]byte, n)
	rand.NewChaCha8([32]byte{byte(r.seq), byte(r.seq >> 8)}).Read(data)
	r.apply(image.Change{Kind: record.KindWrite, Off: off, Len: int64(n), Data: data})
	return data
}

func (r *rig) remove(name string) {
	r.t.Helper()
	r.seq++
	r.record(record.NewState(record.KindMark, []byte(name)))
	if err := r.Remove(name, r.seq); err != nil {
		r.t.Fatal(err)
	}
}

func TestOldSnapshotDoesNotRetainThoseRemovedSince(t *testing.T) {
	const hot = 256 << 10
	r := fileRig(t, 1<<20)
	want := r.writeNoise(0, 1<<20)
	r.take("golden")
	open, err := r.Look(r.Snapshots()[0])
	if err != nil {
		t.Fatal(err)
	}
	stale := r.Snapshots()[0]
	wantGolden := func(v *View) {
		got := make([]byte, len(want))
		if err := v.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("the snapshot differs: %v", err)
		}
		v.Close()
	}
	compactions := 0
	for hour := range 60 {
		r.writeNoise(0, hot)
		if r.take(fmt.Sprint("hourly", hour)); hour >= 2 {
			r.remove(fmt.Sprint("hourly", hour-2))
		}
		r.Tidy(time.Second)
		freed, err := r.Compact(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if freed > 0 {
			compactions++
		}
		if hour == 20 {
			wantGolden(open) // it has outlived a compaction
		}
		if r.Tidy(time.Second); hour > 20 && r.Bytes() > 6*hot {
			t.Fatalf("after %d hours three snapshots take %d bytes", hour, r.Bytes())
		}
	}
	if compactions > 25 {
		t.Errorf("%d compactions in 60 hours", compactions)
	}
	v, err := r.Look(stale)
	if err != nil {
		t.Fatal(err)
	}
	wantGolden(v)
}

// changes lists what diff reports for each pair of snapshots.
func (m *machine) changes() (lists [][]record.Extent) {
	all := m.store.Snapshots()
	for i, b := range all {
		v, err := m.store.Look(b)
		m.must(err)
		for j := i + 1; j < len(all); j++ {
			list, _, err := v.ChangesFrom(0, &all[j], 1<<20)
			m.must(err)
			lists = append(lists, list)
		}
		v.Close()
	}
	return lists
}

func TestCompactionOutlivesPowerCuts(t *testing.T) {
	compactions := 0
	for range max(1, *histories/2) {
		seed := *oneSeed
		if seed == 0 {
			seed = seeds.Next(t)
		}
		m := &machine{t: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 1)), mem: vfs.NewCrashableMem()}
		m.draw(60 + m.rng.IntN(100))
		exact := true // an interrupted compaction may make diff report more
		m.between = func() {
			list := m.store.snapshots.compactable()
			if list == nil || m.rng.IntN(4) != 0 {
				return
			}
			if last := len(list) - 1; last > 1 && list[last] == present && list[last-1].Layer == 0 && m.rng.IntN(2) == 0 {
				list = list[:last] // the newest stays as it is
			}
			before := m.changes()
			m.must(m.store.storeAllAgain(t.Context(), list))
			for i, after := range m.changes() {
				if exact && !slices.Equal(before[i], after) {
					t.Errorf("the changes between two snapshots were\n%v, and are\n%v", before[i], after)
				}
			}
			compactions++
		}
		for cuts := 1 + m.rng.IntN(4); cuts > 0; cuts-- {
			m.boot(1 + m.rng.IntN(600))
			m.run()
			m.crash()
			exact = false
		}
		m.boot(0)
		m.run()
		m.compare()
		m.off()
		if t.Failed() {
			t.Fatalf("again by: go test ./blockrepl/snapshot -run %s -seed %d -histories 1", t.Name(), seed)
		}
	}
	if compactions == 0 {
		t.Error("no history had a compaction")
	}
}

// The layer of a lacks a block that b changed and c changed back, so a must not come to rest on b.
func TestCompactionKeepsAComparedSnapshotThatArrivedOutOfOrder(t *testing.T) {
	from, to := fileRig(t, 1<<20), fileRig(t, 1<<20)
	to.copy = 4
	for _, r := range []*rig{from, to} {
		for i, name := range []string{"a", "b", "c"} {
			r.write(0, 4096, byte(1+i%2))
			r.take(name)
		}
	}
	a, err := to.Begin(from.Snapshots()[0], false, nil)
	if err == nil {
		_, err = to.Put(a, nil, 1<<20, true)
	}
	if err = errors.Join(err, to.fetchAll(from), to.storeAllAgain(t.Context(), to.Snapshots())); err != nil || to.names() != "abc" {
		t.Fatalf("has %q: %v", to.names(), err)
	}
	for i, b := range to.Snapshots() {
		to.wantFirstByte(b, byte(1+i%2))
	}
}

func (r *rig) wantFirstByte(b Snapshot, want byte) {
	r.t.Helper()
	v, err := r.Look(b)
	if err != nil {
		r.t.Fatal(err)
	}
	defer v.Close()
	got := make([]byte, 1)
	if err := v.ReadAt(got, 0); err != nil || got[0] != want {
		r.t.Errorf("snapshot %s begins with %d, want %d: %v", b.Name, got[0], want, err)
	}
}

func TestRemovingSnapshotsAfterAHeldOneFreesAFullDisk(t *testing.T) {
	r := fileRig(t, 1<<20)
	for _, name := range []string{"pve-a", "pve-b", "pve-c", "pve-d"} {
		r.writeNoise(0, 64<<10)
		r.take(name)
	}
	r.remove("pve-b")
	r.remove("pve-c")
	r.free.Store(10)
	if _, err := r.Compact(t.Context()); !errors.Is(err, ErrNoSpace) || !r.Thinned() {
		t.Errorf("a compaction that would make space scarce: %v; is repeated: %v", err, r.Thinned())
	}
	r.free.Store(-1 << 20)
	_, err := r.Compact(t.Context())
	if r.Tidy(time.Second); err != nil || r.Bytes() > 70<<10 {
		t.Errorf("snapshots %q take %d bytes, want 64 KiB: %v", r.names(), r.Bytes(), err)
	}
}

// compactAll compacts as a volume does, until nothing is left to do.
func (r *rig) compactAll() {
	r.t.Helper()
	for tries := 0; r.Thinned(); tries++ {
		if _, err := r.Compact(r.t.Context()); err != nil || tries == 4 {
			r.t.Fatalf("compaction %d: %v", tries, err)
		}
		r.Tidy(time.Second)
	}
}

// Bug: the space of the newest snapshots came back only after another was taken, and never if they compressed well.
func TestRemovedSnapshotsGiveTheirSpaceBack(t *testing.T) {
	const size = 512 << 10
	for _, order := range []string{"7654321", "1234567", "4716253"} {
		for _, noise := range []int{size, size / 16} {
			t.Run(fmt.Sprint(order, ", ", noise, " bytes of noise"), func(t *testing.T) {
				r := fileRig(t, size)
				rewrite := func() []byte {
					data := make([]byte, size)
					for off := 0; off < size; off += size / 8 {
						rand.NewChaCha8([32]byte{byte(r.seq), byte(off >> 16)}).Read(data[off:][:noise/8])
					}
					r.apply(image.Change{Kind: record.KindWrite, Len: size, Data: data})
					return data
				}
				want := rewrite()
				for _, name := range "01234567" {
					r.take(string(name))
					rewrite()
				}
				one := r.Bytes() / 8
				for _, name := range order {
					r.remove(string(name))
					r.pausesUntil.Store(nil)
					r.compactAll()
				}
				if rewrite(); r.Bytes() > one*5/4 {
					t.Errorf("the only snapshot takes %d bytes, want %d", r.Bytes(), one)
				}
				v, err := r.Look(r.Snapshots()[0])
				if err != nil {
					t.Fatal(err)
				}
				defer v.Close()
				got := make([]byte, size)
				if err := v.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
					t.Errorf("the snapshot differs: %v", err)
				}
			})
		}
	}
}

// Bug: a gain that was too small at the removal was never looked at again, and a snapshot went instead.
func TestCompactionThatWasPutOffRunsOnceSpaceIsScarce(t *testing.T) {
	r := fileRig(t, 1<<20)
	r.writeNoise(0, 1<<20)
	r.take("a")
	r.writeNoise(0, 1<<20)
	r.take("b")
	r.writeNoise(0, 192<<10)
	r.remove("b")
	r.compactAll()
	before := r.Bytes()
	coming := r.Thinned
	if coming() || before < 1200<<10 {
		t.Fatalf("%d bytes are kept with ample space; a gain is announced: %v", before, coming())
	}
	if r.free.Store(-1 << 20); !coming() {
		t.Error("no gain is announced once space is scarce")
	}
	if r.compactAll(); coming() || r.Bytes() > before-180<<10 {
		t.Errorf("%d of %d bytes are left; a gain is still announced: %v", r.Bytes(), before, coming())
	}
}
