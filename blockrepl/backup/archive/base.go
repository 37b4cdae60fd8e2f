package archive

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: copy.go, after it has stored a volume's content. Does: writes and reads the base that lists that
// content. Goes to: the restore, which replays records on top of it.

const (
	// ChunkBytes is the size of every chunk except the volume's last.
	ChunkBytes = 4 << 20
	// BaseBytes bounds a list of chunks or objects, which limits a volume to 25 TiB of data. The list stays in memory
	// while it is written or read.
	BaseBytes = 256 << 20
	// baseVersion and layeredVersion are the two format versions of a base (full backup). The first lists whole chunks
	// of the volume, and the second lists layers of changed blocks.
	baseVersion    = 1
	layeredVersion = 2
)

// Base is a full backup: the whole content of a volume. It needs no other base, but shares objects with other bases.
type Base struct {
	BaseName `json:"-"`
	Version  int    `json:"version"`
	Name     string `json:"name"`       // the volume's name at the time
	Size     int64  `json:"size_bytes"` // the volume's size at the start of the copy
	// Epoch is the epoch of record At. Servers before 0.2.0 did not write it.
	Epoch record.Epoch `json:"epoch,omitzero"`
	// EpochSum is the checksum of that epoch's first record. Servers before 0.6.0 did not write it.
	EpochSum uint64 `json:"epoch_sum,omitempty,string"`
	// Consistent is set if the state at At is known not to lie in the middle of a fill, such as a rollback. Servers
	// before 0.5.0 did not check that.
	Consistent bool `json:"whole,omitempty"`
	// Layers lists the content of a base of version 2, oldest first.
	Layers []Layer `json:"layers,omitempty"`
	// DataLeast is a lower bound of the volume's data, in bytes. It only saves the next base a walk over the volume.
	DataLeast int64 `json:"least_data_bytes,omitempty"`
	// Chunks lists the content of a base of version 1.
	Chunks []Chunk `json:"-"`
}

// Bytes returns an upper bound of the data in b.
func (b *Base) Bytes() int64 {
	bytes := int64(0)
	for _, l := range b.Layers {
		bytes = min(bytes+l.Data, b.Size)
	}
	return bytes + int64(len(b.Chunks))*ChunkBytes
}

// Contents returns bytes that identify the content of b, and end with the sum of one of its objects. They are empty if b
// has no data. The name alone does not identify a base, because a base may be replaced.
func (b *Base) Contents() []byte {
	contents := appendChunks(nil, b.Chunks)
	for _, l := range b.Layers {
		contents = append(contents, l.Directory[:]...)
	}
	return contents
}

// BasePath returns the name of the base's object.
func (a *Archive) BasePath(n BaseName) string {
	return objstore.Join(a.Dir(objstore.BasesDir), n.ObjectName())
}

// ChunkName returns the name of the chunk with this sum.
func (a *Archive) ChunkName(s Sum) string {
	return objstore.Join(a.Dir(objstore.ChunksDir), s.String())
}

// PutChunk stores a chunk. If again is set, it replaces a damaged object of the same name. It calls sealed once p is
// encoded, before the upload. The upload is not paced, because it has a connection of its own and mostly waits.
func (a *Archive) PutChunk(ctx context.Context, sum Sum, p []byte, again bool, sealed func()) error {
	name := a.ChunkName(sum)
	codec := record.CodecNone
	stored := p
	if len(p) <= ChunkBytes { // only a layer's list of objects can be longer, and it is not compressed
		codec, stored = record.PackUpTo(p, record.CodecZstd) // the strongest, because a store bills its bytes
	}
	object := a.Key.seal(kindChunk, name, codec, stored, len(p))
	if codec != record.CodecNone {
		record.Free(stored)
	}
	sealed()
	err := a.Store.Put(ctx, name, object, !again)
	if errors.Is(err, objstore.ErrExists) {
		return nil
	}
	if again && err == nil {
		err = objstore.DeleteLeftovers(ctx, a.Store, a.Dir(objstore.DamagedDir), sum.String())
	}
	return err
}

// Chunk reads and verifies an object of at most lengthMax bytes from the chunks directory.
func (a *Archive) Chunk(ctx context.Context, sum Sum, lengthMax int) ([]byte, error) {
	name := a.ChunkName(sum)
	b, err := a.read(ctx, kindChunk, name, lengthMax)
	if err != nil {
		return nil, err
	}
	if !a.Key.IsNamed(b, sum) {
		return nil, fmt.Errorf("%s: %w: it holds another chunk", name, objstore.ErrCorrupt)
	}
	return b, nil
}

// chunkHashedOnce is like chunk, but hashes an intact chunk once instead of twice. It skips the object's own checksum,
// because the checksum in the object's name already verifies the content.
func (a *Archive) chunkHashedOnce(ctx context.Context, sum Sum) ([]byte, error) {
	name := a.ChunkName(sum)
	b, err := a.Store.Get(ctx, name, ChunkBytes+1024)
	if err != nil {
		return nil, err
	}
	err = a.Decoding.Do(ctx, ChunkBytes, func() (err error) {
		if b, err = a.Key.unseal(kindChunk, name, b, ChunkBytes, false); err == nil && !a.Key.IsNamed(b, sum) {
			return objstore.ErrCorrupt
		}
		return err
	})
	if err != nil {
		return a.Chunk(ctx, sum, ChunkBytes) // read it again with all checks, to find the cause
	}
	return b, nil
}

// PutBase publishes b. Its chunks and the records up to b.At must already be stored.
func (a *Archive) PutBase(ctx context.Context, b *Base) error {
	list := appendChunks(make([]byte, 0, len(b.Chunks)*EntryBytes), b.Chunks)
	version := byte(frameVersion)
	if b.Version == layeredVersion {
		version = layeredFrame
	}
	if slices.ContainsFunc(b.Layers, func(l Layer) bool { return l.Renamed }) {
		version = renamedFrame
	}
	// Overwrite a base of the same name. It is equivalent to b, but may be the damaged one that b replaces.
	return a.putList(ctx, version, kindBase, a.BasePath(b.BaseName), b, list)
}

// putList stores a base or a finished range: a u32 length, a JSON header of that length, and a list.
func (a *Archive) putList(ctx context.Context, version byte, is kind, name string, header any, list []byte) error {
	text, err := json.Marshal(header)
	if err != nil {
		return fmt.Errorf("encode base: %w", err)
	}
	content := slices.Concat(binary.LittleEndian.AppendUint32(nil, uint32(len(text))), text, list)
	if len(content) > BaseBytes {
		return fmt.Errorf("the volume has too much data for an archive: its list takes %d bytes", len(list))
	}
	return a.Store.Put(ctx, name, a.Key.sealAs(version, is, name, record.CodecNone, content, len(content)), false)
}

// Bases lists the stored bases (full backups) in ascending order, without those of snapshots.
func (a *Archive) Bases(ctx context.Context) ([]BaseName, error) {
	return ListParsed(ctx, a, objstore.BasesDir, func(name string) (BaseName, bool) {
		b, ok := ParseBase(name)
		return b, ok && !b.OfSnapshot()
	})
}

// Base reads and checks the base (full backup) with name n.
func (a *Archive) Base(ctx context.Context, n BaseName) (*Base, error) {
	b := &Base{BaseName: n}
	name := a.BasePath(n)
	list, err := a.readList(ctx, kindBase, name, b)
	if err != nil {
		return nil, err
	}
	if err := b.decodeList(list); err != nil {
		return nil, fmt.Errorf("%s: %w: %w", name, objstore.ErrCorrupt, err)
	}
	return b, nil
}

// readList reads an object that putList has stored. It decodes the JSON header into header, and returns the list.
func (a *Archive) readList(ctx context.Context, is kind, name string, header any) (list []byte, err error) {
	b, err := a.read(ctx, is, name, BaseBytes)
	if err != nil {
		return nil, err
	}
	if len(b) < 4 || uint64(binary.LittleEndian.Uint32(b)) > uint64(len(b)-4) {
		return nil, fmt.Errorf("%s: %w: %d bytes", name, objstore.ErrCorrupt, len(b))
	}
	end := 4 + binary.LittleEndian.Uint32(b)
	if err := decodeJSON(b[4:end], header); err != nil {
		return nil, fmt.Errorf("%s: %w: %w", name, objstore.ErrCorrupt, err)
	}
	return b[end:], nil
}

// decodeList checks the header of b, and decodes its chunks.
func (b *Base) decodeList(list []byte) error {
	if b.Size <= 0 || b.Size > record.MaxSize || len(list)%EntryBytes != 0 {
		return fmt.Errorf("volume of %d bytes, list of %d", b.Size, len(list))
	}
	listsChunks := b.Version == baseVersion && len(b.Layers) == 0
	listsLayers := b.Version == layeredVersion && len(list) == 0 && len(b.Layers) <= layersMax
	if !listsChunks && !listsLayers {
		return fmt.Errorf("the base (full backup) has an unknown layout: version %d, with %d incremental layers and a list of %d bytes", b.Version, len(b.Layers), len(list))
	}
	for _, l := range b.Layers {
		if min(l.Data, l.Cost) < 0 || max(l.Data, l.Cost) > record.MaxSize {
			return fmt.Errorf("a layer of %d bytes, which costs %d", l.Data, l.Cost)
		}
	}
	return b.decodeChunks(list)
}

// ListParsed lists the objects of a directory, in ascending order of their names. It skips those that parse rejects.
func ListParsed[T any](ctx context.Context, a *Archive, dir string, parse func(name string) (T, bool)) (list []T, err error) {
	err = a.Store.List(ctx, a.Dir(dir), "", func(o objstore.Object) error {
		if v, ok := parse(o.Name); ok {
			list = append(list, v)
		}
		return nil
	})
	return list, err
}

// dataPerIndexByte allows for the indexes, digests and frames of a base: one byte for so many bytes of data.
const dataPerIndexByte = 64

// ReadBytes bounds the download of a base. That can exceed the volume's size, because a pack is read whole even if later
// layers cover most of it.
func (b *Base) ReadBytes() int64 {
	bytes := int64(0)
	for _, l := range b.allLayers() {
		bytes += l.Data
	}
	bytes += bytes / dataPerIndexByte
	return (bytes + ChunkBytes - 1) / ChunkBytes * ChunkBytes
}
