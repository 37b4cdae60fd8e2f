package archive

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: layer_writer.go. Does: defines the layers of a base, and the bytes of their indexes, which doc.go draws.
// Goes to: base_reader.go, audits and pruning.

const (
	// PackBytes bounds the data of a pack that is no whole chunk. A reader that wants one block fetches that much.
	PackBytes = 1 << 20
	// A page of a layer's index is closed when it has pageRuns runs or pagePacks packs, which is about 20 KiB. A pack
	// has at most about pageRuns runs too.
	pageRuns  = 4096
	pagePacks = 256
	// pageRefBytes is the size of an entry in a layer's directory.
	pageRefBytes = 16 + len(Sum{})
)

// Layer is a set of extents with their content. In a base it covers the layers before it. Layers are immutable, and
// bases share them.
type Layer struct {
	// Number is the record number at which the layer was stored: the From of that base, or the number of its snapshot.
	// The layer's blocks that a later base still shows have not changed between Number and that base.
	Number record.Seq `json:"number"`
	// Directory names the list of the layer's index pages. Objects names the list of all its other objects, the
	// directory included.
	Directory Sum `json:"directory"`
	Objects   Sum `json:"objects"`
	// Data is an upper bound of the bytes in the layer's blocks that are not zero.
	Data int64 `json:"data_bytes"`
	// Cost is what a restore reads for the layer, in bytes. It equals Data, unless the layer was made from a base of
	// version 1, which does not say how much of a chunk is data.
	Cost int64 `json:"cost_bytes"`
	// Departure lists the extents in which the volume may differ from the source volume that it followed as a standby.
	// It is set only in the first layer that is stored after the standby's activation.
	Departure *Departure `json:"departure,omitempty"`
	// Renamed is set if an object of the layer may have another name than its checksum, because that one was retired.
	Renamed bool `json:"renamed,omitempty"`

	chunks []Chunk // replaces the index in the only layer of a base of version 1
}

// SameContent reports whether two layers hold the same blocks. == would compare the addresses of their Departures.
func SameContent(a, b Layer) bool { return a.Directory == b.Directory }

// Pack is a piece of a layer: some runs (extents of the volume), and the object that holds the content of those that
// are not zero, one after the other. The packs of a layer ascend and do not interleave.
type Pack struct {
	Sum   Sum       // names the object; zero if all runs are zeroes
	Bytes int64     // the length of the object's content
	Runs  []PackRun // ascending; at least one
}

// PackRun is an extent of the volume that a pack lists, either data or zeroes.
type PackRun struct {
	record.Extent
	Zero bool // the run is zeroes, and takes no space in the pack's object
	// At and pack are not stored. decodePacks sets them.
	At   int32 // offset in the pack's object
	pack *Pack
}

// chunkPack returns the pack of a whole chunk, in a volume of size bytes.
func chunkPack(c Chunk, size int64) *Pack {
	x := ChunkExtent(c.Index, size)
	p := &Pack{Sum: c.Sum, Bytes: x.Len()}
	p.Runs = []PackRun{{Extent: x, pack: p}}
	return p
}

func (p *Pack) extent() record.Extent {
	return record.Extent{Lo: p.Runs[0].Lo, Hi: p.Runs[len(p.Runs)-1].Hi}
}

// appendPack appends the encoding of p to b, for an index page or a finished range.
func appendPack(b []byte, p *Pack) []byte {
	b = append(b, p.Sum[:]...)
	b = binary.AppendUvarint(b, uint64(len(p.Runs)))
	end := int64(0)
	for _, r := range p.Runs {
		length := uint64(r.Len()) << 1
		if r.Zero {
			length |= 1
		}
		b = binary.AppendUvarint(b, uint64(r.Lo-end))
		b = binary.AppendUvarint(b, length)
		end = r.Hi
	}
	return b
}

var errBadPack = errors.New("it lists an impossible extent")

// decodePacks decodes the packs that appendPack has encoded, and checks that they ascend.
func decodePacks(b []byte) (packs []*Pack, err error) {
	number := func(limit int64) int64 {
		n, used := binary.Uvarint(b)
		if used <= 0 || n > uint64(limit) {
			err = errBadPack
			return 0
		}
		b = b[used:]
		return int64(n)
	}
	last := int64(0) // the end of the previous run
	for len(b) > len(Sum{}) {
		p := &Pack{Sum: Sum(b)}
		b = b[len(p.Sum):]
		p.Runs = make([]PackRun, number(2*pageRuns))
		end := int64(0)
		for i := range p.Runs {
			lo := end + number(record.MaxSize)
			length := number(2*record.MaxSize + 1)
			end = lo + length>>1
			if lo < last || end == lo || end > record.MaxSize {
				return nil, errBadPack
			}
			last = end
			p.Runs[i] = PackRun{Extent: record.Extent{Lo: lo, Hi: end}, Zero: length&1 != 0, At: int32(p.Bytes), pack: p}
			if !p.Runs[i].Zero {
				p.Bytes += end - lo
			}
		}
		if err != nil || len(p.Runs) == 0 || p.Bytes > ChunkBytes || (p.Bytes == 0) != (p.Sum == Sum{}) {
			return nil, errBadPack
		}
		packs = append(packs, p)
	}
	if len(b) > 0 {
		return nil, errBadPack
	}
	return packs, nil
}

// PageRef is an entry of a layer's directory.
type PageRef struct {
	record.Extent // from the start of the page's first run to the end of its last
	sum           Sum
	// chunks replaces the stored page for a base of version 1, which has no pages.
	chunks []Chunk
}

func encodeDirectory(pages []PageRef) (b []byte) {
	for _, p := range pages {
		b = binary.LittleEndian.AppendUint64(b, uint64(p.Lo))
		b = binary.LittleEndian.AppendUint64(b, uint64(p.Hi))
		b = append(b, p.sum[:]...)
	}
	return b
}

func decodeDirectory(b []byte) (pages []PageRef, err error) {
	last := int64(0)
	for ; len(b) >= pageRefBytes; b = b[pageRefBytes:] {
		x := record.Extent{Lo: int64(binary.LittleEndian.Uint64(b)), Hi: int64(binary.LittleEndian.Uint64(b[8:]))}
		if x.Lo < last || x.Hi <= x.Lo {
			return nil, errBadPack
		}
		last = x.Hi
		pages = append(pages, PageRef{Extent: x, sum: Sum(b[16:])})
	}
	if len(b) > 0 {
		return nil, errBadPack
	}
	return pages, nil
}

func encodeSums(sums []Sum) []byte {
	b := make([]byte, 0, len(sums)*len(Sum{}))
	for _, s := range sums {
		b = append(b, s[:]...)
	}
	return b
}

func decodeSums(b []byte) ([]Sum, error) {
	if len(b)%len(Sum{}) != 0 {
		return nil, fmt.Errorf("a list of %d bytes", len(b))
	}
	sums := make([]Sum, 0, len(b)/len(Sum{}))
	for ; len(b) > 0; b = b[len(Sum{}):] {
		sums = append(sums, Sum(b))
	}
	return sums, nil
}

// CorruptChunk is the ErrCorrupt of an object in the chunks directory.
type CorruptChunk struct {
	error
	sum    Sum
	Marked bool // the damage was marked in the store, so later bases and restores avoid the object
}

func (e CorruptChunk) Unwrap() error { return e.error }

// readLayerIndex reads and decodes a page, a directory or a list of objects. It marks a damaged one, so that no later base
// relies on it.
func readLayerIndex[T any](ctx context.Context, a *Archive, sum Sum, decode func([]byte) (T, error)) (v T, err error) {
	b, err := a.Chunk(ctx, sum, BaseBytes)
	if errors.Is(err, objstore.ErrCorrupt) {
		return v, a.foundCorrupt(ctx, sum, err)
	}
	if err != nil {
		return v, err
	}
	if v, err = decode(b); err != nil {
		return v, fmt.Errorf("%s: %w: %w", a.ChunkName(sum), objstore.ErrCorrupt, err)
	}
	return v, nil
}

// ChunksOfLayer lists the data objects of a layer, without the objects of its index. It returns nil if the index cannot
// be read.
func (a *Archive) ChunksOfLayer(ctx context.Context, l Layer) []Sum {
	sums, err := a.objectsOf(ctx, l)
	if err != nil {
		return nil
	}
	pages, err := readLayerIndex(ctx, a, l.Directory, decodeDirectory)
	if err != nil {
		return nil
	}
	isIndex := map[Sum]bool{l.Objects: true, l.Directory: true}
	for _, page := range pages {
		isIndex[page.sum] = true
	}
	return slices.DeleteFunc(sums, func(sum Sum) bool { return isIndex[sum] })
}
