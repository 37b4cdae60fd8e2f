package snapshot

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestTrimAnnouncesItsSpace(t *testing.T) {
	r := fileRig(t, 1<<20)
	need, _ := r.img.SpaceNeed()
	if r.o.FileSystem = need.FileSystem; !r.img.FastZero() {
		t.Skip("needs a file system with holes")
	}
	r.writeNoise(0, 1<<20)
	r.take("a")
	if r.writeNoise(0, 512<<10); r.freeingUntil.Load() != nil {
		t.Error("a write announces space")
	}
	if r.apply(image.Change{Kind: record.KindTrim, Len: 512 << 10}); r.freeingUntil.Load() != nil {
		t.Error("a trim that saves nothing delays the removal of snapshots")
	}
	r.apply(image.Change{Kind: record.KindTrim, Len: 1 << 20})
	if offers := r.Offers(); len(offers) == 0 || offers[0].Class != reclaim.Coming {
		t.Errorf("after a trim the offers are %+v", offers)
	}
}
