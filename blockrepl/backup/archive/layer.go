package archive

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: layer_writer.go. Does: defines the layers of a base, and the bytes of their indexes, which doc.go draws.
// Goes to: base_reader.go, audits and pruning.

const (
	// packBytes bounds the data of a pack that is no whole chunk. A reader that wants one block fetches that much.
	packBytes = 1 << 20
	// A page of a layer's index is closed when it has pageRuns runs or pagePacks packs, which is about 20 KiB. A pack
	// has at most about pageRuns runs too.
	pageRuns  = 4096
	pagePacks = 256
	// pageRefBytes is the size of an entry in a layer's directory.
	pageRefBytes = 16 + len(Sum{})
)

// layer is a set of extents with their content. In a base it covers the layers before it. Layers are immutable, and
// bases share them.
type layer struct {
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
}

// sameContent reports whether two layers hold the same blocks. == would compare the addresses of their Departures.
func sameContent(a, b layer) bool { return a.Directory == b.Directory }

// pack is a piece of a layer: some runs (extents of the volume), and the object that holds the content of those that
// are not zero, one after the other. The packs of a layer ascend and do not interleave.
type pack struct {
	sum   Sum       // names the object; zero if all runs are zeroes
	bytes int64     // the length of the object's content
	runs  []packRun // ascending; at least one
}

// packRun is an extent of the volume that a pack lists, either data or zeroes.
type packRun struct {
	record.Extent
	zero bool
	// at and pack are not stored. decodePacks sets them.
	at   int32 // offset in the pack's object
	pack *pack
}

// chunkPack returns the pack of a whole chunk, in a volume of size bytes.
func chunkPack(c chunk, size int64) *pack {
	x := chunkExtent(c.index, size)
	p := &pack{sum: c.sum, bytes: x.Len()}
	p.runs = []packRun{{Extent: x, pack: p}}
	return p
}

func (p *pack) extent() record.Extent {
	return record.Extent{Lo: p.runs[0].Lo, Hi: p.runs[len(p.runs)-1].Hi}
}

// appendPack appends the encoding of p to b, for an index page or a finished range.
func appendPack(b []byte, p *pack) []byte {
	b = append(b, p.sum[:]...)
	b = binary.AppendUvarint(b, uint64(len(p.runs)))
	end := int64(0)
	for _, r := range p.runs {
		length := uint64(r.Len()) << 1
		if r.zero {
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
func decodePacks(b []byte) (packs []*pack, err error) {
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
		p := &pack{sum: Sum(b)}
		b = b[len(p.sum):]
		p.runs = make([]packRun, number(2*pageRuns))
		end := int64(0)
		for i := range p.runs {
			lo := end + number(record.MaxSize)
			length := number(2*record.MaxSize + 1)
			end = lo + length>>1
			if lo < last || end == lo || end > record.MaxSize {
				return nil, errBadPack
			}
			last = end
			p.runs[i] = packRun{Extent: record.Extent{Lo: lo, Hi: end}, zero: length&1 != 0, at: int32(p.bytes), pack: p}
			if !p.runs[i].zero {
				p.bytes += end - lo
			}
		}
		if err != nil || len(p.runs) == 0 || p.bytes > ChunkBytes || (p.bytes == 0) != (p.sum == Sum{}) {
			return nil, errBadPack
		}
		packs = append(packs, p)
	}
	if len(b) > 0 {
		return nil, errBadPack
	}
	return packs, nil
}

// pageRef is an entry of a layer's directory.
type pageRef struct {
	record.Extent // from the start of the page's first run to the end of its last
	sum           Sum
	// chunks replaces the stored page for a base of version 1, which has no pages.
	chunks []chunk
}

func encodeDirectory(pages []pageRef) (b []byte) {
	for _, p := range pages {
		b = binary.LittleEndian.AppendUint64(b, uint64(p.Lo))
		b = binary.LittleEndian.AppendUint64(b, uint64(p.Hi))
		b = append(b, p.sum[:]...)
	}
	return b
}

func decodeDirectory(b []byte) (pages []pageRef, err error) {
	last := int64(0)
	for ; len(b) >= pageRefBytes; b = b[pageRefBytes:] {
		x := record.Extent{Lo: int64(binary.LittleEndian.Uint64(b)), Hi: int64(binary.LittleEndian.Uint64(b[8:]))}
		if x.Lo < last || x.Hi <= x.Lo {
			return nil, errBadPack
		}
		last = x.Hi
		pages = append(pages, pageRef{Extent: x, sum: Sum(b[16:])})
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

// corruptChunk is the ErrCorrupt of an object in the chunks directory.
type corruptChunk struct {
	error
	sum    Sum
	marked bool // the damage was marked in the store, so later bases and restores avoid the object
}

func (e corruptChunk) Unwrap() error { return e.error }

// readLayerIndex reads and decodes a page, a directory or a list of objects. It marks a damaged one, so that no later base
// relies on it.
func readLayerIndex[T any](ctx context.Context, a *Archive, sum Sum, decode func([]byte) (T, error)) (v T, err error) {
	b, err := a.chunk(ctx, sum, baseBytes)
	if errors.Is(err, ErrCorrupt) {
		return v, a.foundCorrupt(ctx, sum, err)
	}
	if err != nil {
		return v, err
	}
	if v, err = decode(b); err != nil {
		return v, fmt.Errorf("%s: %w: %w", a.chunkName(sum), ErrCorrupt, err)
	}
	return v, nil
}

// objectsOf lists all objects of a layer.
func (a *Archive) objectsOf(ctx context.Context, l layer) ([]Sum, error) {
	sums, err := readLayerIndex(ctx, a, l.Objects, decodeSums)
	if err != nil {
		return nil, err
	}
	return append(sums, l.Objects), nil
}
