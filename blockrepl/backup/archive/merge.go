package archive

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: parent.go, with an earlier base and the blocks that have changed since. Does: decides which of its layers
// the new base inherits. Goes to: chunker.go, which reads the rest from the volume.
//
// A merge downloads no data. It leaves layers out, and adds their extents to the blocks that are read from the volume.
// That also heals a layer that has lost an object.

const (
	// layersMax bounds the layers of a base, and with them the requests for one block and the memory of a restore. It
	// allows a month of daily differences.
	layersMax = 33
	// costPercentMax bounds what a restore reads for a base, in percent of the volume's data. It is below 200 to leave
	// room for the layers' indexes.
	costPercentMax = 195
	// costPercentMerged is the cost, in percent of the volume's data, that a base must reach by merging all layers
	// above the first. Otherwise the next merge would soon be due, so the first layer is replaced too.
	costPercentMerged = 150
)

// copyPlan says which blocks a new base reads from the volume, and what it inherits from an earlier base.
type copyPlan struct {
	changed   *BlockSet // the blocks to read; nil for all
	below     []Layer   // the layers inherited from the parent base
	inherited int64     // a lower bound of the data in below that stays visible, in bytes
}

// extents yields what has to be read of a volume of size bytes.
func (p *copyPlan) extents(size int64) iter.Seq[record.Extent] {
	if p.changed == nil {
		return slices.Values([]record.Extent{{Hi: size}})
	}
	return p.changed.Extents()
}

// layersToKeep returns how many of the parent's layers stay below a new layer of size bytes. At layersMax, the newest
// layers must be merged into the new one. It merges as many as give the fewest bytes to store per square of the number
// of layers removed. If all layers have equal size, a block is then merged once in the first 500 bases, and a large
// layer is not stored again and again along with small ones.
func layersToKeep(layers []Layer, bytes int64) int {
	if len(layers) < layersMax {
		return len(layers)
	}
	keep := 0
	best := 0.0
	for i, l := range slices.Backward(layers) {
		bytes += l.Cost
		freed := float64(len(layers) - i)
		if price := float64(bytes) / (freed * freed); keep == 0 || price < best {
			keep = i
			best = price
		}
	}
	return keep
}

// isCheap reports whether restoring the layers and a new one of size bytes reads at most percent of data, the bytes of
// data in the volume.
func isCheap(layers []Layer, bytes, data, percent int64) bool {
	for _, l := range layers {
		bytes += l.Cost
	}
	return float64(bytes)*100 <= float64(data)*float64(percent)
}

func (k *chunker) makePlan(ctx context.Context) (plan copyPlan, err error) {
	var p *parent
	if k.o.findParent != nil {
		if p, err = k.o.findParent(ctx, k.size); err != nil {
			return plan, err
		}
	}
	p = k.o.Mending.distrust(p)
	switch {
	case p == nil:
		return copyPlan{}, nil
	case p.Version == layeredVersion:
		plan, err = k.planLayers(ctx, p, p.Layers)
	default:
		var layers []Layer
		if layers, err = k.convert(ctx, p); err == nil {
			plan, err = k.planLayers(ctx, p, layers)
		}
	}
	if k.toleratesDamage(err) {
		return copyPlan{}, nil
	}
	return plan, err
}

// toleratesDamage reports whether err is only a damaged or missing object, which the new base can do without. It marks a
// corrupt chunk, so that the new base uploads it again if it has the same content.
func (k *chunker) toleratesDamage(err error) bool {
	if e, ok := errors.AsType[CorruptChunk](err); ok {
		k.o.present.spoil(e.sum)
	}
	return IsDamage(ColdAsLost(err))
}

// planLayers plans a base on top of the parent's layers.
func (k *chunker) planLayers(ctx context.Context, p *parent, layers []Layer) (copyPlan, error) {
	written, span, err := k.measure(ctx, p.changed.Extents())
	if err != nil {
		return copyPlan{}, err
	}
	keep := layersToKeep(layers, written)
	for i, l := range layers[:keep] {
		if p.Version != layeredVersion { // convert has just checked the layer
			break
		}
		if err := k.o.present.missingOf(ctx, k.a, l); k.toleratesDamage(err) {
			keep = i
			break
		} else if err != nil {
			return copyPlan{}, err
		}
	}
	data := max(0, p.DataLeast-span) + written
	exact := false
	for percent := int64(costPercentMax); keep > 0; percent = costPercentMerged {
		if keep < len(layers) {
			if err := k.addExtents(ctx, p, layers[keep:]); err != nil {
				return copyPlan{}, err
			}
			layers = layers[:keep]
			if written, _, err = k.measure(ctx, p.changed.Extents()); err != nil {
				return copyPlan{}, err
			}
		}
		if !exact && !isCheap(layers, written, data, percent) { // data is only a lower bound so far, so measure the whole volume once
			exact = true
			if data, _, err = k.measure(ctx, new(copyPlan).extents(k.size)); err != nil {
				return copyPlan{}, err
			}
		}
		if isCheap(layers, written, data, percent) {
			return copyPlan{changed: p.changed, below: layers, inherited: max(0, data-written)}, nil
		}
		if keep == 1 || !isCheap(layers[:1], written, data, costPercentMerged) {
			break
		}
		keep = 1
	}
	return copyPlan{}, nil
}

// measure returns the bytes of the volume's data within some extents, and the bytes of the extents.
func (k *chunker) measure(ctx context.Context, extents iter.Seq[record.Extent]) (data, span int64, err error) {
	for x := range extents {
		span += x.Len()
		for found, err := range dataBlocks(ctx, k.src, x) {
			if err == nil {
				err = ctx.Err()
			}
			if err != nil {
				return 0, 0, err
			}
			data += found.Len()
		}
	}
	return data, span, nil
}

// addExtents adds the extents of some of the parent's layers to p.changed, so that the new base reads them from the
// volume again.
func (k *chunker) addExtents(ctx context.Context, p *parent, layers []Layer) error {
	r := k.a.OpenBase(p.Base)
	for _, l := range layers {
		pages, err := r.directory(ctx, l)
		if err != nil {
			return err
		}
		err = objstore.Prefetch(ctx, pages, r.page, func(_ PageRef, runs []PackRun) error {
			for _, x := range runs {
				p.changed.Add(x.Extent)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
