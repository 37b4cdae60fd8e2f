package archive

import (
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestMergesStoreEachBlockAboutOnceMore(t *testing.T) {
	for name, bytesOn := range map[string]func(day int) int64{
		"equal days":            func(int) int64 { return 1 << 20 },
		"quiet after busy days": func(day int) int64 { return 1 << 20 >> min(day/31*10, 10) },
	} {
		layers, written, merged := []Layer{{Cost: 1 << 40}}, int64(0), int64(0)
		for day := range 500 {
			next := Layer{Cost: bytesOn(day)}
			written += next.Cost
			keep := layersToKeep(layers, next.Cost)
			for _, l := range layers[keep:] {
				next.Cost += l.Cost
				merged += l.Cost
			}
			if layers = append(layers[:keep], next); len(layers) > layersMax {
				t.Fatalf("%s: %d layers", name, len(layers))
			}
		}
		if merged > written*3/2 {
			t.Errorf("%s: %d bytes are merged for %d written", name, merged, written)
		}
	}
}

func TestBaseResumesOnALayerWithADeparture(t *testing.T) {
	below := func() []Layer { return []Layer{{Directory: Sum{1}, Departure: &Departure{Number: 5}}} } // as read from two objects
	k := &chunker{plan: copyPlan{below: below()}, o: CopyOptions{partial: &partial{finishedRanges: []*finishedRange{{Below: below(), end: 3}}}}}
	if err := k.resume(t.Context()); err != nil || k.done != 3*BlockBytes {
		t.Errorf("the base resumes at byte %d, %v", k.done, err)
	}
}

func TestResumedLayerStaysRenamed(t *testing.T) {
	k := &chunker{up: new(uploads), o: CopyOptions{partial: &partial{finishedRanges: []*finishedRange{{Version: renamedFrame, end: 3}}}}}
	if err := k.resume(t.Context()); err != nil || !k.up.renamed {
		t.Errorf("renamed: %v, %v", k.up.renamed, err)
	}
}

func TestImpossiblePagesAreRefused(t *testing.T) {
	encode := func(sum Sum, extents ...record.Extent) []byte {
		p := &Pack{Sum: sum}
		for _, x := range extents {
			p.Runs = append(p.Runs, PackRun{Extent: x})
		}
		return appendPack(nil, p)
	}
	good := encode(Sum{1}, record.Extent{Lo: 4096, Hi: 8192})
	if packs, err := decodePacks(good); err != nil || len(packs) != 1 {
		t.Fatalf("got %v, %v", packs, err)
	}
	for name, b := range map[string][]byte{
		"cut":            good[:len(good)-1],
		"overlapping":    slices.Concat(good, good),
		"without runs":   encode(Sum{1}),
		"an empty run":   encode(Sum{1}, record.Extent{}),
		"too much data":  encode(Sum{1}, record.Extent{Hi: ChunkBytes + 1}),
		"without a sum":  encode(Sum{}, record.Extent{Hi: 512}),
		"beyond any end": encode(Sum{1}, record.Extent{Lo: record.MaxSize, Hi: record.MaxSize + 512}),
	} {
		if _, err := decodePacks(b); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
