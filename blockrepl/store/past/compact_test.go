package past

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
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

func TestOldBookmarkDoesNotRetainThoseRemovedSince(t *testing.T) {
	const hot = 256 << 10
	r := fileRig(t, 1<<20)
	want := r.writeNoise(0, 1<<20)
	r.take("golden")
	open, err := r.Look(r.Bookmarks()[0])
	if err != nil {
		t.Fatal(err)
	}
	stale := r.Bookmarks()[0]
	wantGolden := func(v *View) {
		got := make([]byte, len(want))
		if err := v.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("the bookmark differs: %v", err)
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
			t.Fatalf("after %d hours three bookmarks take %d bytes", hour, r.Bytes())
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

// changes lists what diff reports for each pair of bookmarks.
func (m *machine) changes() (lists [][]record.Extent) {
	all := m.past.Bookmarks()
	for i, b := range all {
		v, err := m.past.Look(b)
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
			seed = rand.Uint64()
		}
		m := &machine{t: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 1)), mem: vfs.NewCrashableMem()}
		m.draw(60 + m.rng.IntN(100))
		exact := true // an interrupted compaction may make diff report more
		m.between = func() {
			list := m.past.bookmarks.compactable()
			if list == nil || m.rng.IntN(4) != 0 {
				return
			}
			before := m.changes()
			m.must(m.past.storeAllAgain(t.Context(), list))
			for i, after := range m.changes() {
				if exact && !slices.Equal(before[i], after) {
					t.Errorf("the changes between two bookmarks were\n%v, and are\n%v", before[i], after)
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
			t.Fatalf("again by: go test ./blockrepl/store/past -run %s -seed %d -histories 1", t.Name(), seed)
		}
	}
	if compactions == 0 {
		t.Error("no history had a compaction")
	}
}

// The layer of a lacks a block that b changed and c changed back, so a must not come to rest on b.
func TestCompactionKeepsAComparedBookmarkThatArrivedOutOfOrder(t *testing.T) {
	from, to := fileRig(t, 1<<20), fileRig(t, 1<<20)
	to.copy = 4
	for _, r := range []*rig{from, to} {
		for i, name := range []string{"a", "b", "c"} {
			r.write(0, 4096, byte(1+i%2))
			r.take(name)
		}
	}
	a, err := to.Begin(from.Bookmarks()[0], false, nil)
	if err == nil {
		_, err = to.Put(a, nil, 1<<20, true)
	}
	if err = errors.Join(err, to.fetchAll(from), to.storeAllAgain(t.Context(), to.Bookmarks())); err != nil || to.names() != "abc" {
		t.Fatalf("has %q: %v", to.names(), err)
	}
	for i, b := range to.Bookmarks() {
		to.wantFirstByte(b, byte(1+i%2))
	}
}

func (r *rig) wantFirstByte(b Bookmark, want byte) {
	r.t.Helper()
	v, err := r.Look(b)
	if err != nil {
		r.t.Fatal(err)
	}
	defer v.Close()
	got := make([]byte, 1)
	if err := v.ReadAt(got, 0); err != nil || got[0] != want {
		r.t.Errorf("bookmark %s begins with %d, want %d: %v", b.Name, got[0], want, err)
	}
}

func TestRemovingBookmarksAfterAHeldOneFreesAFullDisk(t *testing.T) {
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
		t.Errorf("bookmarks %q take %d bytes, want 64 KiB: %v", r.names(), r.Bytes(), err)
	}
}
