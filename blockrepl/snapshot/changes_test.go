package snapshot

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The changes between two snapshots are exactly the writes between them, rounded to whole blocks, for any
// page size.
func TestChangesBetweenSnapshotsMatchTheWrites(t *testing.T) {
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(seed, 0))
	const blocks = 2048
	r := fileRig(t, blocks*blockBytes)
	r.listMax = 100 // so that lists are read, too
	r.spillPieces = 1 + rnd.IntN(200)
	var changed [][blocks]bool // since each snapshot, until the next
	for i := range 5 {
		r.take(string(rune('a' + i)))
		now := [blocks]bool{}
		for range 300 {
			at, n := rnd.IntN(blocks-9), 1+rnd.IntN(8)
			if rnd.IntN(4) == 0 {
				r.apply(image.Change{Kind: record.KindTrim, Off: int64(at) * blockBytes, Len: int64(n) * blockBytes})
			} else {
				r.write(int64(at)*blockBytes, n*blockBytes, byte(i))
			}
			for b := at; b < at+n; b++ {
				now[b] = true
			}
		}
		changed = append(changed, now)
	}
	marks := r.Snapshots()
	for from := range marks {
		v, err := r.Look(marks[from])
		if err != nil {
			t.Fatal(err)
		}
		for to := from + 1; to <= len(marks); to++ {
			var until *Snapshot
			if to < len(marks) {
				until = &marks[to]
			}
			want := [blocks]bool{}
			for _, part := range changed[from:to] {
				for b := range want {
					want[b] = want[b] || part[b]
				}
			}
			got := [blocks]bool{}
			for lo, more := int64(0), true; more; more = lo > 0 {
				list, next, err := v.ChangesFrom(lo, until, 1+rnd.IntN(50))
				if err != nil || next != 0 && next <= lo {
					t.Fatalf("from byte %d on: next %d, %v", lo, next, err)
				}
				for _, x := range list {
					for b := x.Lo / blockBytes; b < x.Hi/blockBytes; b++ {
						got[b] = true
					}
				}
				lo = next
			}
			if got != want {
				t.Errorf("from %s to %d: other blocks than were written", marks[from].Name, to)
			}
		}
		v.Close()
	}
}

func TestGrownRangeCountsAsChanged(t *testing.T) {
	r := fileRig(t, 1<<20)
	r.take("a")
	r.write(4096, 4096, 1)
	if err := r.img.Resize(2<<20, nil); err != nil {
		t.Fatal(err)
	}
	r.take("b")
	r.write(1<<20, 4096, 1)
	if err := r.img.Resize(3<<20, nil); err != nil {
		t.Fatal(err)
	}
	marks := r.Snapshots()
	v, err := r.Look(marks[0])
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	for _, c := range []struct {
		until *Snapshot
		hi    int64
	}{{&marks[1], 2 << 20}, {nil, 3 << 20}} {
		want := []record.Extent{{Lo: 4096, Hi: 8192}, {Lo: 1 << 20, Hi: c.hi}}
		if got, _, err := v.ChangesFrom(0, c.until, 10); err != nil || !slices.Equal(got, want) {
			t.Errorf("%v, %v; want %v", got, err, want)
		}
	}
}
