package snapshot

import (
	"cmp"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/journal/record"
)

// giveFirst accepts the offer of the lowest class, and reports whether there was one.
func (r *rig) giveFirst() bool {
	r.Tidy(time.Second)
	offers := r.Offers()
	return len(offers) > 0 && slices.MinFunc(offers, func(a, b reclaim.Offer) int { return cmp.Compare(a.Class, b.Class) }).Give()
}

func TestOnlyAutomaticSnapshotsAreGivenUp(t *testing.T) {
	r := fileRig(t, 1<<20)
	r.writeNoise(0, 128<<10)
	r.auto(0, time.Hour)
	for _, name := range []string{"a", "b"} {
		r.writeNoise(0, 64<<10)
		r.take(name)
	}
	r.writeNoise(0, 128<<10)
	v, err := r.Look(r.Snapshots()[0])
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	r.Tidy(time.Second)
	if a, b := r.BytesOf(r.Snapshots()[1]), r.BytesOf(r.Snapshots()[2]); a>>10 != 64 || b>>10 != 128 {
		t.Errorf("the last two take %d and %d bytes, want 64 and 128 KiB", a, b)
	}
	for range 5 {
		r.giveFirst()
	}
	if r.names() != "ab" {
		t.Errorf("snapshots %q are left, want a and b", r.names())
	}
	if err := v.ReadAt(make([]byte, 1), 0); !errors.Is(err, ErrGone) {
		t.Errorf("the view of a snapshot that went: %v", err)
	}
}

func TestAutomaticSnapshotsGoBeforeAnOlderNamedOne(t *testing.T) {
	r := fileRig(t, 1<<20)
	r.writeNoise(0, 64<<10)
	r.take("golden")
	for minute := range 5 {
		r.writeNoise(0, 64<<10)
		r.auto(minute, time.Hour)
	}
	r.giveFirst()
	if _, err := r.Compact(t.Context()); err != nil {
		t.Fatal(err)
	}
	if r.Tidy(time.Second); len(r.Snapshots()) != 2 || r.Snapshots()[0].Name != "golden" || r.Bytes() > 70<<10 {
		t.Errorf("snapshots %q take %d bytes, want golden and the newest with 64 KiB", r.names(), r.Bytes())
	}
}

func TestLargeSaveWaitsForANamedSnapshot(t *testing.T) {
	r := fileRig(t, 2*largeSave)
	r.write(0, 2*largeSave, 1)
	r.take("a")
	r.free.Store(largeSave - reclaim.Disk{}.Scarce())
	trim := []image.Change{{Kind: record.KindTrim, Len: 2 * largeSave}}
	if err := r.Keep(r.seq+1, trim); !errors.Is(err, image.ErrNoSpace) || r.names() != "a" || r.Bytes() != 0 {
		t.Errorf("with a snapshot: %v; %q are left with %d bytes", err, r.names(), r.Bytes())
	}
	if err := r.Remove("a", r.seq+2); err != nil {
		t.Fatal(err)
	}
	if err := r.Keep(r.seq+1, trim); err != nil || r.names() != "" {
		t.Errorf("after its removal: %v; %q are left", err, r.names())
	}
}
