package archive

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: copy.go, after it has stored a volume's chunks. Does: writes and reads the list of those
// chunks. Goes to: the restore, which replays records on top of them.

const (
	// ChunkBytes is the size of every chunk except the volume's last.
	ChunkBytes = 4 << 20
	// chunksInFlight is the number of concurrent uploads or downloads.
	chunksInFlight = 8
	// baseBytes bounds a base's chunk list, which limits a volume to 25 TiB of data. The list stays in memory
	// while the base is written or read.
	baseBytes   = 256 << 20
	baseVersion = 1
	entryBytes  = 8 + len(Sum{})
)

// Base is a full copy of a volume, as a list of chunks.
type Base struct {
	BaseName `json:"-"`
	Version  int    `json:"version"`
	Name     string `json:"name"`       // the volume's name at the time
	Size     int64  `json:"size_bytes"` // the volume's size at the start of the copy
	// Epoch is that of record At. Servers before 0.2.0 did not write it.
	Epoch record.Epoch `json:"epoch,omitzero"`
	// Whole is set if the state at At is known to lie in no fill. Servers before 0.5.0 did not check that.
	Whole  bool `json:"whole,omitempty"`
	chunks []chunk
}

// chunk is an entry of a base. Entries are sorted by index, and all-zero chunks have none.
type chunk struct {
	index int64 // offset divided by ChunkBytes
	sum   Sum
}

// Bytes returns an upper bound of the data in b.
func (b *Base) Bytes() int64 { return int64(len(b.chunks)) * ChunkBytes }

func (b *Base) find(index int64) (chunk, bool) {
	i, ok := slices.BinarySearchFunc(b.chunks, index, func(c chunk, index int64) int { return cmp.Compare(c.index, index) })
	if !ok {
		return chunk{}, false
	}
	return b.chunks[i], true
}

func (a *Archive) chunkName(s Sum) string { return join(a.dir(chunksDir), s.String()) }

// putChunk stores a chunk. If again is set, it replaces a damaged object of the same name. It calls sealed before
// the upload, which is not paced: it has a connection of its own, and mostly waits.
func (a *Archive) putChunk(ctx context.Context, sum Sum, p []byte, again bool, sealed func()) error {
	name := a.chunkName(sum)
	codec, stored := record.Pack(p)
	object := a.Key.seal(kindChunk, name, codec, stored, len(p))
	if codec != record.CodecNone {
		record.Free(stored)
	}
	sealed()
	err := a.Store.Put(ctx, name, object, !again)
	if errors.Is(err, ErrExists) {
		return nil
	}
	if again && err == nil {
		err = a.Store.Delete(ctx, join(a.dir(damagedDir), sum.String()))
	}
	return err
}

func (a *Archive) chunk(ctx context.Context, sum Sum) ([]byte, error) {
	name := a.chunkName(sum)
	b, err := a.read(ctx, kindChunk, name, ChunkBytes)
	if err != nil {
		return nil, err
	}
	if a.Key.sum(b) != sum {
		return nil, fmt.Errorf("%s: %w: it holds another chunk", name, ErrCorrupt)
	}
	return b, nil
}

// chunkOnce is like chunk, but hashes an intact chunk only once: the sum in its name vouches for the content, whatever
// the object's own checksum says.
func (a *Archive) chunkOnce(ctx context.Context, sum Sum) ([]byte, error) {
	name := a.chunkName(sum)
	b, err := a.Store.Get(ctx, name, ChunkBytes+1024)
	if err != nil {
		return nil, err
	}
	err = a.decoding.Do(ctx, ChunkBytes, func() (err error) {
		if b, err = a.Key.unseal(kindChunk, name, b, ChunkBytes, false); err == nil && a.Key.sum(b) != sum {
			return ErrCorrupt
		}
		return err
	})
	if err != nil {
		return a.chunk(ctx, sum) // it finds the cause
	}
	return b, nil
}

// PutBase publishes b. Its chunks and the records up to b.At must already be stored.
func (a *Archive) PutBase(ctx context.Context, b *Base) error {
	// A base of the same name is equivalent, but may be the damaged one that b replaces.
	return a.putList(ctx, kindBase, join(a.dir(basesDir), b.name()), b, b.chunks)
}

// putList stores a base or a stretch: a u32 length, a JSON header of that length, and the chunk list.
func (a *Archive) putList(ctx context.Context, is kind, name string, header any, chunks []chunk) error {
	text, err := json.Marshal(header)
	if err != nil {
		return fmt.Errorf("encode base: %w", err)
	}
	le := binary.LittleEndian
	content := le.AppendUint32(make([]byte, 0, 4+len(text)+len(chunks)*entryBytes), uint32(len(text)))
	content = append(content, text...)
	for _, c := range chunks {
		content = le.AppendUint64(content, uint64(c.index))
		content = append(content, c.sum[:]...)
	}
	if len(content) > baseBytes {
		return fmt.Errorf("the volume has too much data for an archive: %d chunks", len(chunks))
	}
	return a.Store.Put(ctx, name, a.Key.seal(is, name, record.CodecNone, content, len(content)), false)
}

// Bases lists the stored bases in ascending order, without those of snapshots.
func (a *Archive) Bases(ctx context.Context) ([]BaseName, error) {
	return listParsed(ctx, a, basesDir, func(name string) (BaseName, bool) {
		b, ok := parseBase(name)
		return b, ok && !b.ofSnapshot()
	})
}

// Base reads a base.
func (a *Archive) Base(ctx context.Context, n BaseName) (b *Base, err error) {
	b = &Base{BaseName: n}
	b.chunks, err = a.readList(ctx, kindBase, join(a.dir(basesDir), n.name()), b)
	if err != nil {
		return nil, err
	}
	return b, nil
}

// readList reverses putList.
func (a *Archive) readList(ctx context.Context, is kind, name string, header any) ([]chunk, error) {
	b, err := a.read(ctx, is, name, baseBytes)
	if err != nil {
		return nil, err
	}
	chunks, err := decodeList(b, header)
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %w", name, ErrCorrupt, err)
	}
	return chunks, nil
}

// decodeList decodes and checks the content of a base or a stretch.
func decodeList(b []byte, header any) ([]chunk, error) {
	le := binary.LittleEndian
	if len(b) < 4 || uint64(le.Uint32(b)) > uint64(len(b)-4) {
		return nil, fmt.Errorf("%d bytes", len(b))
	}
	text, list := b[4:4+le.Uint32(b)], b[4+le.Uint32(b):]
	var common struct { // to both kinds of header
		Version int   `json:"version"`
		Size    int64 `json:"size_bytes"`
	}
	for _, into := range []any{header, &common} {
		if err := decodeJSON(text, into); err != nil {
			return nil, err
		}
	}
	if common.Size <= 0 || common.Size > record.MaxSize || len(list)%entryBytes != 0 {
		return nil, fmt.Errorf("volume of %d bytes, list of %d", common.Size, len(list))
	}
	chunks := make([]chunk, 0, len(list)/entryBytes)
	next := uint64(0)
	for ; len(list) > 0; list = list[entryBytes:] {
		c := chunk{int64(le.Uint64(list)), Sum(list[8:entryBytes])}
		if le.Uint64(list) < next || c.index > (common.Size-1)/ChunkBytes {
			return nil, fmt.Errorf("chunk %d of a volume of %d bytes", c.index, common.Size)
		}
		next = uint64(c.index) + 1
		chunks = append(chunks, c)
	}
	if common.Version != baseVersion {
		return nil, fmt.Errorf("version %d", common.Version)
	}
	return chunks, nil
}

// listParsed lists the objects of a directory, in ascending order of their names. It skips those that parse rejects.
func listParsed[T any](ctx context.Context, a *Archive, dir string, parse func(name string) (T, bool)) (list []T, err error) {
	err = a.Store.List(ctx, a.dir(dir), "", func(o Object) error {
		if v, ok := parse(o.Name); ok {
			list = append(list, v)
		}
		return nil
	})
	return list, err
}
