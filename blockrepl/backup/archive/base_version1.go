package archive

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a base of version 1, which lists whole chunks. Does: shows it as a base with one layer. Goes to: plans and
// readers, which know only layers, and the next base, which stores that layer.

// EntryBytes is the stored size of one entry in a list of chunks.
const EntryBytes = 8 + len(Sum{})

// Chunk is an entry of a base of version 1. Entries are sorted by index, and all-zero chunks have none.
type Chunk struct {
	Index int64 // offset divided by ChunkBytes
	Sum   Sum   // of the content; it names the chunk's object
}

func (b *Base) decodeChunks(list []byte) error {
	next := uint64(0)
	for b.Chunks = slices.Grow(b.Chunks, len(list)/EntryBytes); len(list) > 0; list = list[EntryBytes:] {
		index := binary.LittleEndian.Uint64(list)
		if index < next || index > uint64(b.Size-1)/ChunkBytes {
			return fmt.Errorf("chunk %d of a volume of %d bytes", index, b.Size)
		}
		next = index + 1
		b.Chunks = append(b.Chunks, Chunk{int64(index), Sum(list[8:EntryBytes])})
	}
	return nil
}

// appendChunks appends the stored form of a list of chunks to b.
func appendChunks(b []byte, chunks []Chunk) []byte {
	for _, c := range chunks {
		b = binary.LittleEndian.AppendUint64(b, uint64(c.Index))
		b = append(b, c.Sum[:]...)
	}
	return b
}

// allLayers returns a copy of the layers of a base of either version.
func (b *Base) allLayers() []Layer {
	if len(b.Chunks) == 0 {
		return slices.Clone(b.Layers)
	}
	return []Layer{{Number: b.From.Seq, Data: int64(len(b.Chunks)) * ChunkBytes, chunks: b.Chunks}}
}

// chunkPages returns the directory of the only layer of a base of version 1, and nil for any other base.
func (b *Base) chunkPages() (pages []PageRef) {
	for chunks := range slices.Chunk(b.Chunks, pagePacks) {
		x := record.Extent{Lo: chunks[0].Index * ChunkBytes, Hi: ChunkExtent(chunks[len(chunks)-1].Index, b.Size).Hi}
		pages = append(pages, PageRef{Extent: x, chunks: chunks})
	}
	return pages
}

func sumsOf(chunks []Chunk) (sums []Sum) {
	for _, c := range chunks {
		sums = append(sums, c.Sum)
	}
	return sums
}

// convert stores a layer with the chunks of a parent base of version 1, without reading them. A chunk that the store has
// lost counts as changed.
func (k *chunker) convert(ctx context.Context, p *parent) ([]Layer, error) {
	w := layerWriter{up: k.up}
	l := Layer{Number: p.number}
	counted := map[Sum]bool{}
	for _, c := range p.Chunks {
		whole := chunkPack(c, p.Size)
		if !k.o.present.has(c.Sum) {
			p.changed.Add(whole.extent())
			continue
		}
		l.Data += whole.Bytes
		if !counted[c.Sum] {
			counted[c.Sum] = true
			l.Cost += k.o.present.Find(c.Sum).Bytes
		}
		if err := w.add(ctx, whole); err != nil {
			return nil, err
		}
	}
	return w.finish(ctx, nil, l)
}
