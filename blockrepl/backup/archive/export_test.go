package archive

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The tests that use modeltest cannot be in this package, which it links. This file lends them its internals.

const (
	DescriptionBytes   = descriptionBytes
	DescriptionVersion = descriptionVersion
	DifferencesMax     = differencesMax
	FrameHeader        = frameHeader
	IndexAfterBytes    = indexAfterBytes
	InlineMax          = inlineMax
	KindDescription    = kindDescription
	LargeSegmentBytes  = largeSegmentBytes
	LayersMax          = layersMax
	LockEvery          = lockEvery
	LockLate           = lockLate
	NewVolumesBytes    = newVolumesBytes
	NewVolumesPeriod   = newVolumesPeriod
	QuietFor           = quietFor
	QuietPerPoll       = quietPerPoll
	RegionBytes        = regionBytes
	ReleasedSuffix     = releasedSuffix
	SumsSettle         = sumsSettle
)

type (
	FinishedRange = finishedRange
	Indexer       = indexer
	LockJSON      = lockJSON
)

var (
	DecodeIndex    = decodeIndex
	DecodeJSON     = decodeJSON
	ListHeartbeats = listHeartbeats
	LoadNewVolumes = loadNewVolumes
	NewVolumesName = newVolumesName
	PeriodName     = periodName
	Periodic       = periodic
	ReadBeat       = readBeat
	TimelinesOf    = timelinesOf
)

func (a *Archive) FinishedRanges(ctx context.Context) ([]*finishedRange, error) {
	return a.finishedRanges(ctx)
}

func (a *Archive) ObjectsOf(ctx context.Context, l Layer) ([]Sum, error) { return a.objectsOf(ctx, l) }

func (a *Archive) PutFinishedRange(ctx context.Context, s *finishedRange) error {
	return a.putFinishedRange(ctx, s)
}

func (a *Archive) ReusableChunks(ctx context.Context) (*StoredChunks, error) {
	return a.reusableChunks(ctx)
}

func (b *Base) Position() epochs.Position { return b.position() }

func (c *Copy) Archive() *Archive { return c.a }

func (c *Copy) Base() *Base { return c.base }

func (c *Copy) SetLock(to *Lock) { c.lock = to }

func (w *HeartbeatWriter) Name() string { return w.name }

func (h *Heartbeats) Current() []*beat { return h.current() }

func (k Key) Seal(is kind, name string, codec record.Codec, content []byte, length int) []byte {
	return k.seal(is, name, codec, content, length)
}

func (l *Lock) Path() string { return l.path() }

func (l *Lock) SetRenewed(to time.Time) { l.renewed = to }

func (l *Lock) Renewed() time.Time { return l.renewed }

func (h *Manifest) Clone() *Manifest { return h.clone() }

func (s *Overview) Segments() []LogSegment { return s.segments }

func (u *Uploader) SetIndexer(to indexer) { u.indexer = to }

func (u *Uploader) Indexer() *indexer { return &u.indexer }

func (u *Uploader) SetManifest(to *Manifest) { u.manifest = to }

func (u *Uploader) Manifest() *Manifest { return u.manifest }

func (u *Uploader) SetObject(to []byte) { u.object = to }

func (u *Uploader) Object() []byte { return u.object }

func (u *Uploader) SetStoredManifest(to *Manifest) { u.stored = to }

func (u *Uploader) StoredManifest() *Manifest { return u.stored }

func (u *Uploader) Write(ctx context.Context, h *Manifest) error { return u.write(ctx, h) }

func (b *beat) Entries() map[record.VolumeID]HeartbeatEntry { return b.entries }

func (s *finishedRange) SetEnd(to int64) { s.end = to }

func (s *finishedRange) SetFrom(to record.Pos) { s.from = to }

func (s *finishedRange) Name() string { return s.name() }

func (x *indexer) Add(p LogSegment, recs []*record.Record) { x.add(p, recs) }

func (x *indexer) AddSummary(p LogSegment, s Summary, segmentBytes int64) {
	x.addSummary(p, s, segmentBytes)
}

func (x *indexer) StoreAfter(ctx context.Context, a *Archive, bytes int64) {
	x.storeAfter(ctx, a, bytes)
}

func (s *StoredChunks) Has(sum Sum) bool { return s.has(sum) }

func (s *StoredChunks) IsBad(sum Sum) bool { return s.isBad(sum) }

// MadeUpLayers stores the index and the checksums of a full volume, but no packs.
func MadeUpLayers(b *testing.B, a *Archive, gib int64) ([]Layer, *sums.Tally) {
	w := layerWriter{up: &uploads{Requests: objstore.NewRequests(), a: a}}
	r := rand.New(rand.NewPCG(1, 1))
	volume := sums.NewTally()
	list := make([]sums.Sum, ChunkBytes/BlockBytes)
	for i := range gib << 30 / ChunkBytes {
		w.sums = binary.AppendUvarint(binary.AppendUvarint(append(w.sums, 0), uint64(i*ChunkBytes)), 2*ChunkBytes)
		for j := range list {
			list[j] = sums.Sum(r.Uint32())
			w.sums = binary.LittleEndian.AppendUint32(w.sums, uint32(list[j]))
		}
		w.summed++
		volume.Count(i*ChunkBytes/BlockBytes, list)
		if err := w.add(b.Context(), chunkPack(Chunk{i, Sum{1}}, record.MaxSize)); err != nil {
			b.Fatal(err)
		}
	}
	layers, err := w.finish(b.Context(), nil, Layer{})
	if err != nil {
		b.Fatal(err)
	}
	return layers, volume
}
